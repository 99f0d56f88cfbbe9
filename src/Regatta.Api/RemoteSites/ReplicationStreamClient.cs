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
/// <param name="budgetBytes">
/// The number of bytes allowed in flight for all tables together; see <see cref="ReplicationFlowControl"/>.
/// </param>
internal sealed class ReplicationStreamClient(ChannelSet upstream, TimeProvider time, long budgetBytes = long.MaxValue) : IDisposable
{
    /// <summary>The maximum random delay before reconnecting, so that sites that lost the same node do not all reconnect at once.</summary>
    private static readonly TimeSpan MaxReconnectJitter = TimeSpan.FromMilliseconds(250);

    private readonly Lock _gate = new();
    private readonly List<UpstreamReplicationStream> _streams = [];
    private readonly ReplicationFlowControl _flowControl = new(budgetBytes);
    private readonly PartialBatchCache _partialBatches = new(time);
    private bool _isDisposed;

    /// <summary>Room for all credit many times over, and for two of the largest revisions.</summary>
    private long MaxBacklogBytes =>
        Math.Max(16 * Math.Min(_flowControl.TotalBudgetBytes, int.MaxValue), 2L * (upstream.MaxReceiveBytes ?? 0));

    /// <inheritdoc cref="ILeaderSiteClient.PullAsync"/>
    public IAsyncEnumerable<PulledItem> PullTableChangesAsync(string table, FeedPosition position, CancellationToken cancellationToken) =>
        GetOrOpenStream()
            .PullTableChangesAsync(ReplicationMessageMapper.ToRequest(table, position), _flowControl, _partialBatches, cancellationToken);

    /// <summary>
    /// Fetches each table's freshness watermark: a revision that includes all writes committed before a known time. To calculate staleness
    /// from it, the caller must start timing before this call. Timing from the reply would understate the staleness.
    /// </summary>
    /// <exception cref="LeaderSiteException">
    /// The stream is broken, or the upstream node is not serving follower sites at the moment.
    /// </exception>
    public Task<ProbeResponse> ProbeWatermarksAsync(CancellationToken cancellationToken) =>
        GetOrOpenStream().ProbeWatermarksAsync(cancellationToken);

    /// <summary>Ends each stream whose node does worse than another node of the upstream. Its tables continue at the better one.</summary>
    public Task CloseLaggingStreamsAsync(LagProbe probe, CancellationToken cancellationToken)
    {
        List<UpstreamReplicationStream> openCalls;
        lock (_gate)
            openCalls = _streams.FindAll(static call => !call.HasEnded);
        return Task.WhenAll(openCalls.Select(call => CloseIfLaggingAsync(call, probe, cancellationToken)));
    }

    public void CloseStreamsToRemovedNodes()
    {
        lock (_gate)
            _streams.FindAll(call => !upstream.Addresses.Contains(call.Address)).ForEach(static call => call.Dispose());
    }

    public void Dispose()
    {
        lock (_gate)
        {
            _isDisposed = true;
            _streams.ForEach(static call => call.Dispose());
        }
    }

    private async Task CloseIfLaggingAsync(UpstreamReplicationStream stream, LagProbe probe, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        EndpointSelector selector = new(upstream, EndpointSelector.MinLagGainToSwitch, time);
        Task<bool> review = selector.TrySwitchAsync(stream.Route, probe, cancellation.Token);
        // The review of a stream that has ended would only delay that of the next one.
        await Task.WhenAny(review, stream.Completion);
        await cancellation.CancelAsync();
        if (await review)
            stream.Dispose();
    }

    private UpstreamReplicationStream GetOrOpenStream()
    {
        lock (_gate)
        {
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            ChannelRoute route = upstream.Current;
            if (_streams.Find(call => call.Address == route.Address && !call.HasEnded) is { } openCall)
                return openCall;
            TimeSpan jitter = _streams.Count == 0 ? TimeSpan.Zero : MaxReconnectJitter * Random.Shared.NextDouble();
            _streams.RemoveAll(static call => call.Completion.IsCompleted);
            _streams.Add(new UpstreamReplicationStream(upstream, route, jitter, new UnappliedUpdateLimiter(MaxBacklogBytes, time), time));
            return _streams[^1];
        }
    }
}
