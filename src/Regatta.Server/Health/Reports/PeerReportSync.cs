using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;
using Scope = Regatta.Protocol.Replication.ReportQuery.Types.Scope;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Shares health reports among the nodes of this site, because each downstream site sends its report to only one node. Thread-safe.
/// </summary>
internal sealed class PeerReportSync(
    HealthReportCache latest, TablePositionTracker positions, SiteLeadership leadership, PeerRpcClient rpc, TimeProvider time,
    ILogger<PeerReportSync> logger)
{
    // Every fourth poll copies all recent reports from the other nodes. If a node fails, the copies must be fresh enough to last until the
    // sites that reported to it have switched to another node.
    private const int RoundsPerFullSync = 4;

    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);

    // Kept short, so that an unresponsive node does not delay the answer to a client.
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromMilliseconds(500);

    private long _roundCount;

    /// <summary>Runs until cancelled. Call it only once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(PollAsync, PollInterval, time, logger, stopping);

    /// <summary>Fetches all reports that the other nodes have. Takes at most half a second.</summary>
    /// <param name="trackedTables">
    /// Tables for which a client wants to know each site's revision. The names are passed on to the other nodes.
    /// </param>
    public Task RefreshAsync(IEnumerable<string> trackedTables, CancellationToken cancellationToken) =>
        FetchAsync(new() { WantedTables = { trackedTables } }, cancellationToken);

    /// <summary>Answers a query with the reports that this node already has, without asking other nodes.</summary>
    public ReportDelta Handle(ReportQuery query)
    {
        positions.Track(query.WantedTables);
        return ReportDeltas.Encode(InScope(query.Scope), query.Editions, latest.Uptime);
    }

    private IEnumerable<TimestampedReport> InScope(Scope scope) => scope switch
    {
        Scope.Path => latest.UpstreamPathFrom(CommandProtoMapper.Id(leadership.SiteId)),
        Scope.Recent => latest.Recent,
        _ => latest.AllReports,
    };

    /// <summary>
    /// Fetches health reports from the other nodes of this site. Most rounds fetch only the reports of this site and its chain of
    /// upstreams, which downstream sites need to tell whether the leader site is alive. Every few rounds, all recent reports are fetched.
    /// </summary>
    private Task PollAsync(CancellationToken stopping)
    {
        if (_roundCount++ % RoundsPerFullSync == 0)
            return FetchAsync(new() { Scope = Scope.Recent }, stopping);
        if (latest.Recent.Any(static stored => !stored.Report.Leads))
            return FetchAsync(new() { Scope = Scope.Path }, stopping);
        return Task.CompletedTask;
    }

    private async Task FetchAsync(ReportQuery query, CancellationToken cancellationToken)
    {
        if (!rpc.PeerIds.Any())
            return;
        TimeSpan sentAt = latest.Uptime;
        query.Editions.AddRange(InScope(query.Scope).Editions());
        NodeRequest request = new() { Reports = query };
        foreach ((_, NodeResponse response) in await rpc.CallPeersAsync(request, PeerTimeout, cancellationToken))
            latest.AddFetched(response.Reports, sentAt);
    }
}
