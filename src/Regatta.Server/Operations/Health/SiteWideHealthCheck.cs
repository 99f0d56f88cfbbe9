using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Kv.Quotas;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Leadership;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Purges;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Releases;
using Regatta.Server.Replication.FollowerSite;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Health;

/// <param name="Report">The site's health report, as of the start of the check.</param>
/// <param name="CheckedNodes">Ids of the nodes that answered.</param>
/// <param name="TablesToTrack">
/// The tables for which the checked nodes want other sites to report their revisions; see <see cref="TablePositionTracker.TrackedTables"/>.
/// </param>
/// <param name="Feedback">
/// Applications' feedback on staged releases. Must not be shown to clients, because a rejection reason can quote a stored value.
/// </param>
internal sealed record SiteCheckResult(
    SiteReport Report, SiteNode[] Nodes, long[] CheckedNodes, FollowingResponse ReplicationStatus, string[] TablesToTrack,
    TableFeedback[] Feedback, PurgeReport? Purges);

/// <summary>Checks the health of this site by asking all its nodes. Waits at most a second, and needs no majority. Thread-safe.</summary>
internal sealed class SiteWideHealthCheck(
    NodeHealthCheck localCheck, MembershipAdmin members, ReplicationAdmin following, SiteLeadership leadership, TableCatalogue catalogue,
    ServedTables served, NodeReadiness readiness, PeerRpcClient rpc, TableSizeMonitor sizes, ServerOptions options,
    ReleaseHealthSummarizer releases, ClockSkewMonitor clocks, TimeProvider time)
{
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);

    /// <param name="withDetails">Must be false if other sites or unprivileged callers see the report.</param>
    public async Task<SiteCheckResult> RunAsync(bool withDetails, CancellationToken cancellationToken)
    {
        Task<FollowingResponse> replication = following.GetSiteStatusAsync(cancellationToken);
        Task<NodeReply[]> requests = Task.WhenAll(rpc.PeerIds.Select(node => QueryNodeAsync(node, cancellationToken)));
        await Task.WhenAll(replication, requests);
        (FollowingResponse tables, NodeReply[] replies) = (await replication, await requests);
        Dictionary<long, NodeHealth> healthByNode = replies.Where(static reply => reply.Health is not null)
            .Select(static reply => (reply.Node, reply.Health!)).Prepend((options.RaftNodeId, localCheck.Run())).ToDictionary();
        SiteNode[] nodes = [.. members.List()];
        foreach (SiteNode node in nodes)
            node.Details = withDetails ? healthByNode.GetValueOrDefault((long)node.NodeId)?.Details : null;

        SiteReport report = Summarize(healthByNode);
        List<HealthFinding> findings =
            [
                .. GetSiteFindings(nodes, healthByNode, replies),
                .. MergeNodeFindings(healthByNode),
                .. HealthFindings.Of(Kind.DiskLow, readiness.LowDiskWarnings()),
            ];
        findings.AddRange(releases.StuckReleases());
        findings.AddRange(QuotaFindings.Collect(sizes));
        if (tables.IsFollower)
        {
            ReplicationHealthCheck lag = new(tables.Tables, options.ReplicationProbeInterval);
            lag.AddLagTo(report);
            findings.AddRange(
                lag.GetFindings(report).Select(finding => MayBeLocalNodeFault(findings, healthByNode) ? AsLag(finding) : finding).ToList());
        }

        report.Findings.AddRange(
            HealthFindings.OrderByUrgency(findings).Select(item => withDetails ? item : new HealthFinding(item) { Detail = "" }));
        IEnumerable<long> ids = rpc.NodeIds.Union(nodes.Select(static node => (long)node.NodeId));
        return new SiteCheckResult(
            report, nodes, [.. healthByNode.Keys], tables, [.. healthByNode.Values.SelectMany(static node => node.WantedTables)],
            [.. ReleaseFeedbackMerger.MergeNodes(
                healthByNode.Values.SelectMany(static node => node.Feedback), UnresponsiveNodes(nodes, healthByNode).Any())],
            PurgeReports.MergeNodes(
                healthByNode[options.RaftNodeId].Purges, ids.Select(id => (id, healthByNode.GetValueOrDefault(id)?.Purges))));
    }

    /// <summary>Whether other nodes of this site might still reach the leader site. Nothing must suggest a promotion then.</summary>
    private static bool MayBeLocalNodeFault(List<HealthFinding> findings, Dictionary<long, NodeHealth> healthByNode) =>
        findings.Exists(static finding => finding.Kind == Kind.NoMajority)
        || (healthByNode.Values.Any(static node => node.Progress is { IsCutOff: true })
            && healthByNode.Values.Any(static node => node.Progress is { IsCutOff: false }));

    private static HealthFinding AsLag(HealthFinding finding) =>
        finding.Kind == Kind.LeaderSiteUnreachable ? new HealthFinding(finding) { Kind = Kind.Lagging } : finding;

    private static IEnumerable<SiteNode> UnresponsiveNodes(SiteNode[] nodes, Dictionary<long, NodeHealth> healthByNode) =>
        nodes.Where(node => node.IsConnected && !healthByNode.ContainsKey((long)node.NodeId));

    private async Task<NodeReply> QueryNodeAsync(long node, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(PeerTimeout, time, cancellationToken);
        try
        {
            long sentAt = time.GetTimestamp();
            NodeHealth? health = (await rpc.CallAsync(node, new NodeRequest { Health = new HealthRequest() }, limit.Token)).Health;
            if (health is { HasTimeMs: true })
                clocks.Record(node, sentAt, health.TimeMs);
            return new NodeReply(node, health);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            return new NodeReply(node, Health: null, HasRequestFailed: e is IOException);
        }
    }

    private SiteReport Summarize(Dictionary<long, NodeHealth> healthByNode)
    {
        NodeHealth[] nodes = [.. healthByNode.Values];
        SiteReport report = new()
        {
            Id = CommandProtoMapper.Id(leadership.SiteId),
            Name = options.ClusterName,
            Endpoint = healthByNode[options.RaftNodeId].Endpoint,
            Leads = leadership.IsLeaderSite,
            AgeMs = 0,
            Nodes = (uint)rpc.NodeIds.Length,
            NodesConnected = (uint)(rpc.NodeIds.Length - readiness.UnreachableNodeCount),
            Tables = (uint)served.Snapshot.Tables.Count,
            SchedulesBackups = nodes.Any(static node => node.HasIsBackupOverdue),
            Authorities = { TrustedCaComparison.Merge(nodes.Select(static node => node.Authorities)) },
        };
        // Clients can read from any node, so the site's staleness is that of its stalest node.
        if (!report.Leads && report.Tables > 0 && nodes.All(static node => node.HasStalenessMs))
            report.StalenessMs = nodes.Max(static node => node.StalenessMs);
        if (nodes.Min(static node => node.HasBackupAgeMs ? node.BackupAgeMs : (ulong?)null) is { } age)
            report.BackupAgeMs = age;
        if (nodes.Min(static node => node.HasCertificateExpiryMs ? node.CertificateExpiryMs : (long?)null) is { } expiry)
            report.CertificateExpiryMs = expiry;
        return report;
    }

    private IEnumerable<HealthFinding> GetSiteFindings(SiteNode[] nodes, Dictionary<long, NodeHealth> healthByNode, NodeReply[] replies)
    {
        SiteNode[] voters = [.. nodes.Where(static node => node.Votes > 0)];
        int connectedCount = voters.Count(static node => node.IsConnected);
        if (voters.Length > 0 && connectedCount <= voters.Length / 2)
            yield return HealthFindings.Of(
                Kind.NoMajority,
                $"no majority: node {options.RaftNodeId} reaches {connectedCount} of {voters.Length} nodes, itself included");
        else if (catalogue.Group.LeaderNodeId == 0)
            yield return HealthFindings.Of(Kind.NotReady, "the catalogue of tables has no leader");

        foreach (SiteNode node in UnresponsiveNodes(nodes, healthByNode))
        {
            // A start can hang for ever, for example on a stalled disk, so it is a problem and not just a missed check.
            yield return replies.Any(reply => reply.Node == (long)node.NodeId && reply.HasRequestFailed)
                ? HealthFindings.Of(
                    Kind.NodeUnreachable, $"node {node.NodeId} does not answer: it is starting or stopping (see its /readyz)")
                : HealthFindings.Of(Kind.Unchecked, $"node {node.NodeId} did not answer in time");
        }

        foreach (long node in rpc.PeerIds)
        {
            if (clocks.Describe(node) is { } skew)
                yield return HealthFindings.Of(Kind.ClockSkew, $"the clock of node {options.RaftNodeId} is {skew} that of node {node}");
        }

        // Warn only if all nodes consider the backup overdue. Nodes take turns, and a node sees the others' backups only when its own turn
        // comes.
        NodeHealth[] backupNodes = [.. healthByNode.Values.Where(static node => node.HasIsBackupOverdue)];
        if (backupNodes.Length > 0 && backupNodes.All(static node => node.IsBackupOverdue))
            yield return HealthFindings.Of(Kind.Backup, "no backup has data from the last two backup intervals");
    }

    /// <summary>Merges the findings of all nodes, so that a problem shared by several nodes is listed only once.</summary>
    private IEnumerable<HealthFinding> MergeNodeFindings(Dictionary<long, NodeHealth> healthByNode) => healthByNode
        .SelectMany(static node => node.Value.Findings, static (node, finding) => (Node: node.Key, Finding: finding))
        .GroupBy(static entry => entry.Finding.Message)
        .Select(group =>
        {
            (long firstNodeId, HealthFinding finding) = group.First();
            long[] ids = [.. group.Select(static entry => entry.Node).Distinct().Order()];
            string nodeNames = $"{(ids.Length == 1 ? "node" : "nodes")} {string.Join(", ", ids)}";
            return new HealthFinding(finding)
            {
                Message = finding.Kind == Kind.NodeUnreachable ? $"{group.Key} (seen by {nodeNames})" : $"{nodeNames}: {group.Key}",
                Endpoint = firstNodeId == options.RaftNodeId ? "" : healthByNode[firstNodeId].Endpoint,
            };
        });

    /// <param name="HasRequestFailed">Whether the request failed, as opposed to timing out.</param>
    private sealed record NodeReply(long Node, NodeHealth? Health, bool HasRequestFailed = false);
}
