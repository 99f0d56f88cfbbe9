using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Quotas;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Purges;
using Regatta.Server.Options;
using Regatta.Server.Releases;
using Regatta.Server.Sites;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Reports;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Health;

/// <summary>The result of a <see cref="SiteCheck"/>.</summary>
/// <param name="Report">The site's health report, as of the start of the check.</param>
/// <param name="CheckedNodes">Ids of the nodes that answered.</param>
/// <param name="WantedTables">
/// The tables for which the checked nodes want other sites to report their revisions; see <see cref="TablePositions.Wanted"/>.
/// </param>
/// <param name="Feedback">
/// Applications' feedback on staged releases. Must not be shown to clients, because a rejection reason can quote a stored value.
/// </param>
internal sealed record CheckedSite(
    SiteReport Report, SiteNode[] Nodes, long[] CheckedNodes, FollowingResponse Following, string[] WantedTables, TableFeedback[] Feedback,
    PurgeReport? Purges);

/// <summary>Checks the health of this site by asking all its nodes. Waits at most a second, and needs no majority. Thread-safe.</summary>
internal sealed class SiteCheck(
    NodeCheck self, NodeChanges members, SiteFollowing following, SiteLeadership leadership, TableCatalogue catalogue, ServedTables served,
    Readiness readiness, SiteRpc rpc, TableSizes sizes, ServerOptions options, ReleaseHealth releases, ClockSkew clocks, TimeProvider time)
{
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);

    /// <param name="withDetails">
    /// False to omit sensitive details, so that the report can be shown to other sites and to unprivileged callers.
    /// </param>
    public async Task<CheckedSite> RunAsync(bool withDetails, CancellationToken cancellationToken)
    {
        Task<FollowingResponse> replication = following.AllAsync(cancellationToken);
        Task<NodeReply[]> asking = Task.WhenAll(rpc.Others.Select(node => AskAsync(node, cancellationToken)));
        await Task.WhenAll(replication, asking);
        (FollowingResponse tables, NodeReply[] replies) = (await replication, await asking);
        Dictionary<long, NodeHealth> answers = replies.Where(static reply => reply.Health is not null)
            .Select(static reply => (reply.Node, reply.Health!)).Prepend((options.RaftNodeId, self.Run())).ToDictionary();
        SiteNode[] nodes = [.. members.List()];
        foreach (SiteNode node in nodes)
            node.Details = withDetails ? answers.GetValueOrDefault((long)node.NodeId)?.Details : null;

        SiteReport report = Summarize(answers);
        List<HealthFinding> found =
            [.. OfSite(nodes, answers, replies), .. OfNodes(answers), .. Findings.Of(Kind.DiskLow, readiness.LowDisks())];
        found.AddRange(releases.StuckReleases());
        found.AddRange(QuotaFindings.Of(sizes));
        if (tables.IsFollower)
        {
            ReplicationCheck lag = new(tables.Tables, options.ReplicationProbeInterval);
            lag.Describe(report);
            found.AddRange(lag.Judge(report).Select(finding => MayBeFaultOfNode(found, answers) ? AsLag(finding) : finding).ToList());
        }

        report.Findings.AddRange(Findings.Ranked(found).Select(one => withDetails ? one : new HealthFinding(one) { Detail = "" }));
        IEnumerable<long> ids = rpc.Nodes.Union(nodes.Select(static node => (long)node.NodeId));
        return new CheckedSite(
            report, nodes, [.. answers.Keys], tables, [.. answers.Values.SelectMany(static node => node.WantedTables)],
            [.. FeedbackSums.OfSite(answers.Values.SelectMany(static node => node.Feedback), Unanswered(nodes, answers).Any())],
            PurgeReports.OfSite(answers[options.RaftNodeId].Purges, ids.Select(id => (id, answers.GetValueOrDefault(id)?.Purges))));
    }

    /// <summary>Whether other nodes of this site might still reach the leader site. Nothing must suggest a promotion then.</summary>
    private static bool MayBeFaultOfNode(List<HealthFinding> found, Dictionary<long, NodeHealth> answers) =>
        found.Exists(static finding => finding.Kind == Kind.NoMajority)
        || (answers.Values.Any(static node => node.Progress is { IsCutOff: true })
            && answers.Values.Any(static node => node.Progress is { IsCutOff: false }));

    private static HealthFinding AsLag(HealthFinding finding) =>
        finding.Kind == Kind.LeaderSiteUnreachable ? new HealthFinding(finding) { Kind = Kind.Lagging } : finding;

    private static IEnumerable<SiteNode> Unanswered(SiteNode[] nodes, Dictionary<long, NodeHealth> answers) =>
        nodes.Where(node => node.IsConnected && !answers.ContainsKey((long)node.NodeId));

    private async Task<NodeReply> AskAsync(long node, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(PeerTimeout, time, cancellationToken);
        try
        {
            long sent = time.GetTimestamp();
            NodeHealth? health = (await rpc.AskAsync(node, new NodeRequest { Health = new HealthRequest() }, limit.Token)).Health;
            if (health is { HasTimeMs: true })
                clocks.Record(node, sent, health.TimeMs);
            return new NodeReply(node, health);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            return new NodeReply(node, Health: null, IsRefused: e is IOException);
        }
    }

    private SiteReport Summarize(Dictionary<long, NodeHealth> answers)
    {
        NodeHealth[] all = [.. answers.Values];
        SiteReport report = new()
        {
            Id = CommandMessages.Id(leadership.Site),
            Name = options.ClusterName,
            Endpoint = answers[options.RaftNodeId].Endpoint,
            Leads = leadership.Leads,
            AgeMs = 0,
            Nodes = (uint)rpc.Nodes.Length,
            NodesConnected = (uint)(rpc.Nodes.Length - readiness.UnreachableNodes),
            Tables = (uint)served.Snapshot.Tables.Count,
            SchedulesBackups = all.Any(static node => node.HasIsBackupOverdue),
            Authorities = { TrustedAuthorities.OfSite(all.Select(static node => node.Authorities)) },
        };
        // Clients can read from any node, so the site's staleness is that of its stalest node.
        if (!report.Leads && report.Tables > 0 && all.All(static node => node.HasStalenessMs))
            report.StalenessMs = all.Max(static node => node.StalenessMs);
        if (all.Min(static node => node.HasBackupAgeMs ? node.BackupAgeMs : (ulong?)null) is { } age)
            report.BackupAgeMs = age;
        if (all.Min(static node => node.HasCertificateExpiryMs ? node.CertificateExpiryMs : (long?)null) is { } expiry)
            report.CertificateExpiryMs = expiry;
        return report;
    }

    private IEnumerable<HealthFinding> OfSite(SiteNode[] nodes, Dictionary<long, NodeHealth> answers, NodeReply[] replies)
    {
        SiteNode[] voters = [.. nodes.Where(static node => node.Votes > 0)];
        int connected = voters.Count(static node => node.IsConnected);
        if (voters.Length > 0 && connected <= voters.Length / 2)
            yield return Findings.Of(
                Kind.NoMajority, $"no majority: node {options.RaftNodeId} reaches {connected} of {voters.Length} nodes, itself included");
        else if (catalogue.Group.LeaderNodeId == 0)
            yield return Findings.Of(Kind.NotReady, "the catalogue of tables has no leader");

        foreach (SiteNode node in Unanswered(nodes, answers))
        {
            // A start can hang for ever, for example on a stalled disk, so it is a problem and not just a missed check.
            yield return replies.Any(reply => reply.Node == (long)node.NodeId && reply.IsRefused)
                ? Findings.Of(Kind.NodeUnreachable, $"node {node.NodeId} does not answer: it is starting or stopping (see its /readyz)")
                : Findings.Of(Kind.Unchecked, $"node {node.NodeId} did not answer in time");
        }

        foreach (long node in rpc.Others)
        {
            if (clocks.Describe(node) is { } skew)
                yield return Findings.Of(Kind.ClockSkew, $"the clock of node {options.RaftNodeId} is {skew} that of node {node}");
        }

        // Warn only if all nodes consider the backup overdue. Nodes take turns, and a node sees the others' backups only when its own turn
        // comes.
        NodeHealth[] scheduling = [.. answers.Values.Where(static node => node.HasIsBackupOverdue)];
        if (scheduling.Length > 0 && scheduling.All(static node => node.IsBackupOverdue))
            yield return Findings.Of(Kind.Backup, "no backup has data from the last two backup intervals");
    }

    /// <summary>Merges the findings of all nodes, so that a problem shared by several nodes is listed only once.</summary>
    private IEnumerable<HealthFinding> OfNodes(Dictionary<long, NodeHealth> answers) => answers
        .SelectMany(static node => node.Value.Findings, static (node, finding) => (Node: node.Key, Finding: finding))
        .GroupBy(static one => one.Finding.Message)
        .Select(same =>
        {
            (long first, HealthFinding finding) = same.First();
            long[] ids = [.. same.Select(static one => one.Node).Distinct().Order()];
            string who = $"{(ids.Length == 1 ? "node" : "nodes")} {string.Join(", ", ids)}";
            return new HealthFinding(finding)
            {
                Message = finding.Kind == Kind.NodeUnreachable ? $"{same.Key} (seen by {who})" : $"{who}: {same.Key}",
                Endpoint = first == options.RaftNodeId ? "" : answers[first].Endpoint,
            };
        });

    /// <param name="IsRefused">Whether the request failed, as opposed to timing out.</param>
    private sealed record NodeReply(long Node, NodeHealth? Health, bool IsRefused = false);
}
