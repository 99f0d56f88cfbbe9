using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// The client of <c>Log.Follow</c>. Receives the changes and staleness information of all tables over one shared stream, which it opens on
/// demand. Thread-safe.
/// </summary>
/// <remarks>
/// If an upstream node fails to serve one table, new requests go to the next node, while the other tables stay on the existing stream.
/// Several streams can therefore be open, at most one to each upstream node.
/// </remarks>
/// <param name="upstream">The nodes to replicate from. If a node is removed from this set, its stream ends within half a second.</param>
/// <param name="budgetBytes">The number of bytes allowed in flight for all tables together; see <see cref="CreditBudget"/>.</param>
internal sealed class FollowClient(ChannelSet upstream, TimeProvider time, long budgetBytes = long.MaxValue) : IDisposable
{
    /// <summary>The maximum random delay before reconnecting, so that sites that lost the same node do not all reconnect at once.</summary>
    private static readonly TimeSpan MostJitter = TimeSpan.FromMilliseconds(250);

    private readonly Lock _gate = new();
    private readonly List<FollowCall> _calls = [];
    private readonly CreditBudget _budget = new(budgetBytes);
    private readonly PartialBatches _partials = new(time);
    private bool _isDisposed;

    /// <summary>Room for all credit many times over, and for two of the largest revisions.</summary>
    private long BacklogBytes => Math.Max(16 * Math.Min(_budget.Bytes, int.MaxValue), 2L * (upstream.MaxReceiveBytes ?? 0));

    /// <inheritdoc cref="ILeaderSite.PullAsync"/>
    public IAsyncEnumerable<PulledItem> PullAsync(string table, FeedPosition position, CancellationToken cancellationToken) =>
        Current().PullAsync(PullMessages.Request(table, position), _budget, _partials, cancellationToken);

    /// <summary>
    /// Fetches each table's freshness watermark: a revision that includes all writes committed before a known time. To calculate staleness
    /// from it, the caller must start timing before this call. Timing from the reply would understate the staleness.
    /// </summary>
    /// <exception cref="LeaderSiteException">
    /// The stream is broken, or the upstream node is not serving follower sites at the moment.
    /// </exception>
    public Task<ProbeResponse> ProbeAsync(CancellationToken cancellationToken) => Current().ProbeAsync(cancellationToken);

    /// <summary>Ends each stream whose node does worse than another node of the upstream. Its tables continue at the better one.</summary>
    public Task ReviewAsync(LagProbe probe, CancellationToken cancellationToken)
    {
        List<FollowCall> open;
        lock (_gate)
            open = _calls.FindAll(static call => !call.HasEnded);
        return Task.WhenAll(open.Select(async call =>
        {
            if (await new EndpointChoice(upstream, EndpointChoice.Margin, time).ReviewAsync(call.Route, probe, cancellationToken))
                call.Dispose();
        }));
    }

    /// <summary>Immediately ends the streams to nodes that are no longer among the upstream addresses.</summary>
    public void EndUnlisted()
    {
        lock (_gate)
            _calls.FindAll(call => !upstream.Addresses.Contains(call.Address)).ForEach(static call => call.Dispose());
    }

    public void Dispose()
    {
        lock (_gate)
        {
            _isDisposed = true;
            _calls.ForEach(static call => call.Dispose());
        }
    }

    private FollowCall Current()
    {
        lock (_gate)
        {
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            ChannelRoute route = upstream.Current;
            if (_calls.Find(call => call.Address == route.Address && !call.HasEnded) is { } open)
                return open;
            TimeSpan jitter = _calls.Count == 0 ? TimeSpan.Zero : MostJitter * Random.Shared.NextDouble();
            _calls.RemoveAll(static call => call.Running.IsCompleted);
            _calls.Add(new FollowCall(upstream, route, jitter, new UpdateBacklog(BacklogBytes, time), time));
            return _calls[^1];
        }
    }
}
