using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Fetches the reports of all sites from the upstream, which in turn asks its own upstream. Concurrent callers share one request, so
/// neither many clients nor a cycle of upstreams can multiply the load. Thread-safe.
/// </summary>
internal sealed class UpstreamReportFetcher(
    HealthReportCache latest, TablePositionTracker positions, SiteLeadership leadership, TableCatalogue catalogue, IRemoteSiteClient remote,
    TimeProvider time)
{
    private static readonly TimeSpan MinFetchInterval = TimeSpan.FromMilliseconds(200);

    // This timeout exceeds the time that callers wait, so that a late answer over a slow link is still stored for the next caller.
    private static readonly TimeSpan FetchTimeout = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan CompleteListTtl = TimeSpan.FromSeconds(3);

    private readonly Lock _gate = new();
    private Task _fetchTask = Task.CompletedTask;
    private TimeSpan _nextFetchAt;
    private long _siteListCompleteUntilTicks;

    /// <summary>
    /// Whether the list of sites might be incomplete, because no full list has arrived from the leader site recently. In that case, healthy
    /// sites can also appear to have stopped reporting.
    /// </summary>
    public bool IsSiteListPartial => !IsTopmostSite && latest.Uptime.Ticks >= Volatile.Read(ref _siteListCompleteUntilTicks);

    private bool IsTopmostSite => leadership.IsLeaderSite || !catalogue.UpstreamKind.ExchangesReports;

    /// <summary>
    /// Fetches the upstream's reports, waiting at most the given time. Failures do not throw, but show in <see cref="IsSiteListPartial"/>.
    /// </summary>
    public async Task RefreshAsync(TimeSpan timeout, CancellationToken cancellationToken)
    {
        if (!IsTopmostSite && !remote.UpstreamAddresses.IsEmpty)
            await GetOrStartFetchAsync().WaitAsync(timeout, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private Task GetOrStartFetchAsync()
    {
        lock (_gate)
        {
            if (_fetchTask.IsCompleted && latest.Uptime >= _nextFetchAt)
                (_fetchTask, _nextFetchAt) = (Task.Run(FetchAsync), latest.Uptime + MinFetchInterval);
            return _fetchTask;
        }
    }

    private async Task FetchAsync()
    {
        using TimeLimit limit = new(FetchTimeout, time, CancellationToken.None);
        TimeSpan sentAt = latest.Uptime;
        ReportQuery query = new() { Editions = { latest.AllReports.Editions() }, WantedTables = { positions.RecentlyRequested() } };
        try
        {
            ReportList list = await remote.ListReportsAsync(query, limit.Token);
            latest.AddFetched(list.Delta, sentAt);
            if (!list.IsPartial)
                Volatile.Write(ref _siteListCompleteUntilTicks, (latest.Uptime + CompleteListTtl).Ticks);
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException)
        {
            // Ignore the failure. Callers fall back to the reports that this node already has.
        }
    }
}
