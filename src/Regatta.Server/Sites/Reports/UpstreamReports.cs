using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Fetches the reports of all sites from the upstream, which in turn asks its own upstream. Concurrent callers share one request, so
/// neither many clients nor a cycle of upstreams can multiply the load. Thread-safe.
/// </summary>
internal sealed class UpstreamReports(
    LatestReports latest, TablePositions positions, SiteLeadership leadership, TableCatalogue catalogue, IRemoteSites remote,
    TimeProvider time)
{
    private static readonly TimeSpan ShortestInterval = TimeSpan.FromMilliseconds(200);

    // This timeout exceeds the time that callers wait, so that a late answer over a slow link is still stored for the next caller.
    private static readonly TimeSpan Timeout = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan Validity = TimeSpan.FromSeconds(3);

    private readonly Lock _gate = new();
    private Task _fetching = Task.CompletedTask;
    private TimeSpan _due;
    private long _completeUntilTicks;

    /// <summary>
    /// Whether the list of sites might be incomplete, because no full list has arrived from the leader site recently. In that case, healthy
    /// sites can also appear to have stopped reporting.
    /// </summary>
    public bool IsPartial => !IsTop && latest.Now.Ticks >= Volatile.Read(ref _completeUntilTicks);

    private bool IsTop => leadership.Leads || catalogue.FollowsGoRegatta;

    /// <summary>
    /// Fetches the upstream's reports, waiting at most the given time. Failures do not throw, but show in <see cref="IsPartial"/>.
    /// </summary>
    public async Task RefreshAsync(TimeSpan patience, CancellationToken cancellationToken)
    {
        if (!IsTop && !remote.UpstreamAddresses.IsEmpty)
            await SharedAsync().WaitAsync(patience, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private Task SharedAsync()
    {
        lock (_gate)
        {
            if (_fetching.IsCompleted && latest.Now >= _due)
                (_fetching, _due) = (Task.Run(FetchAsync), latest.Now + ShortestInterval);
            return _fetching;
        }
    }

    private async Task FetchAsync()
    {
        using TimeLimit limit = new(Timeout, time, CancellationToken.None);
        TimeSpan asked = latest.Now;
        ReportQuery query = new() { Editions = { latest.Stored.Editions() }, WantedTables = { positions.JustWanted() } };
        try
        {
            ReportList list = await remote.ListReportsAsync(query, limit.Token);
            latest.AddAnswers(list.Delta, asked);
            if (!list.IsPartial)
                Volatile.Write(ref _completeUntilTicks, (latest.Now + Validity).Ticks);
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException)
        {
            // Ignore the failure. Callers fall back to the reports that this node already has.
        }
    }
}
