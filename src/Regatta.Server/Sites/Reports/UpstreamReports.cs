using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Fetches the reports of all sites from the upstream, which asks its own. Callers share one request, so no number of clients and no cycle
/// of upstreams multiplies the load. Thread-safe.
/// </summary>
internal sealed class UpstreamReports(
    LatestReports latest, TablePositions positions, SiteLeadership leadership, TableCatalogue catalogue, IRemoteSites remote,
    TimeProvider time)
{
    private static readonly TimeSpan ShortestInterval = TimeSpan.FromMilliseconds(200);

    // Longer than callers wait: over a slow link, the next caller gets the answer.
    private static readonly TimeSpan Timeout = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan Validity = TimeSpan.FromSeconds(3);

    private readonly Lock _gate = new();
    private Task _fetching = Task.CompletedTask;
    private TimeSpan _due;
    private long _completeUntilTicks;

    /// <summary>The leader site's list has not arrived lately. So sites may be missing, or may only seem to be silent.</summary>
    public bool IsPartial => !IsTop && latest.Now.Ticks >= Volatile.Read(ref _completeUntilTicks);

    private bool IsTop => leadership.Leads || catalogue.FollowsGoRegatta;

    /// <summary>Does not fail; see <see cref="IsPartial"/>.</summary>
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
            // The caller answers with what this node knows.
        }
    }
}
