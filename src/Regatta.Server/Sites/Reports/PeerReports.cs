using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Sites.Members;
using Scope = Regatta.Protocol.Replication.ReportQuery.Types.Scope;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Shares health reports among the nodes of this site, because each downstream site sends its report to only one node. Thread-safe.
/// </summary>
internal sealed class PeerReports(
    LatestReports latest, TablePositions positions, SiteLeadership leadership, SiteRpc rpc, TimeProvider time, ILogger<PeerReports> logger)
{
    // Every fourth poll copies all recent reports from the other nodes. If a node fails, the copies must be fresh enough to last until the
    // sites that reported to it have switched to another node.
    private const int RoundsPerCopy = 4;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    // Kept short, so that an unresponsive node does not delay the answer to a client.
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromMilliseconds(500);

    private long _rounds;

    /// <summary>Periodically fetches reports from the other nodes of this site, until cancelled. Call it only once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(RoundAsync, Interval, time, logger, stopping);

    /// <summary>Fetches all reports that the other nodes have. Takes at most half a second.</summary>
    /// <param name="wanted">
    /// Tables for which a client wants to know each site's revision. The names are passed on to the other nodes.
    /// </param>
    public Task RefreshAsync(IEnumerable<string> wanted, CancellationToken cancellationToken) =>
        AskAsync(new() { WantedTables = { wanted } }, cancellationToken);

    /// <summary>Answers a query with the reports that this node already has, without asking other nodes.</summary>
    public ReportDelta Answer(ReportQuery query)
    {
        positions.Want(query.WantedTables);
        return ReportDeltas.Of(Within(query.Scope), query.Editions, latest.Now);
    }

    private IEnumerable<DatedReport> Within(Scope scope) => scope switch
    {
        Scope.Path => latest.PathFrom(CommandMessages.Id(leadership.Site)),
        Scope.Recent => latest.Recent,
        _ => latest.Stored,
    };

    /// <summary>
    /// Fetches health reports from the other nodes of this site. Most rounds fetch only the reports of this site and its chain of
    /// upstreams, which downstream sites need to tell whether the leader site is alive. Every few rounds, all recent reports are fetched.
    /// </summary>
    private Task RoundAsync(CancellationToken stopping) =>
        _rounds++ % RoundsPerCopy == 0 ? AskAsync(new() { Scope = Scope.Recent }, stopping)
        : latest.Recent.Any(static one => !one.Report.Leads) ? AskAsync(new() { Scope = Scope.Path }, stopping)
        : Task.CompletedTask;

    private async Task AskAsync(ReportQuery query, CancellationToken cancellationToken)
    {
        if (!rpc.Others.Any())
            return;
        TimeSpan asked = latest.Now;
        query.Editions.AddRange(Within(query.Scope).Editions());
        NodeRequest request = new() { Reports = query };
        foreach ((_, NodeResponse answer) in await rpc.AskOthersAsync(request, PeerTimeout, cancellationToken))
            latest.AddAnswers(answer.Reports, asked);
    }
}
