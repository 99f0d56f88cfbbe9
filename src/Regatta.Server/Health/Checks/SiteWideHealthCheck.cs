using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Tables.Site;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Checks;

/// <param name="Report">
/// The site's health report, as of the start of the check. Clients must not see its
/// <see cref="SiteHealthQueries.RemoveInternalFields">internal fields</see>.
/// </param>
internal sealed record SiteCheckResult(SiteReport Report, NodeReports Nodes, FollowingResponse ReplicationStatus);

/// <summary>Checks the health of this site by asking all its nodes. Waits at most a second, and needs no majority. Thread-safe.</summary>
internal sealed class SiteWideHealthCheck(
    IEnumerable<ISiteFindingSource> sources, IEnumerable<IReportPart> parts, NodeHealthCheck localCheck, ISiteMembership membership,
    ReplicationAdmin following, SiteLeadership leadership, ServedTables served, PeerRpcClient rpc, ClockSkewMonitor clocks,
    ServerOptions options, TimeProvider time)
{
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);

    /// <param name="withDetails">Must be false if other sites or unprivileged callers see the report.</param>
    public async Task<SiteCheckResult> RunAsync(bool withDetails, CancellationToken cancellationToken)
    {
        Task<FollowingResponse> replicationTask = following.GetSiteStatusAsync(cancellationToken);
        Task<NodeReply[]> repliesTask = Task.WhenAll(rpc.PeerIds.Select(node => QueryNodeAsync(node, cancellationToken)));
        await Task.WhenAll(replicationTask, repliesTask);
        FollowingResponse replication = await replicationTask;
        NodeReports nodes = CollectReports(await repliesTask, withDetails);

        SiteReport report = Summarize(nodes);
        List<HealthFinding> findings = [.. sources.SelectMany(source => source.GetFindings(nodes)), .. MergeNodeFindings(nodes)];
        if (replication.IsFollower)
        {
            ReplicationHealthCheck lag = new(replication.Tables, options.ReplicationProbeInterval);
            lag.AddLagTo(report);
            IEnumerable<HealthFinding> lagFindings = lag.GetFindings(report);
            findings.AddRange(MayBeLocalNodeFault(findings, nodes) ? lagFindings.Select(AsLag) : lagFindings);
        }

        foreach (HealthFinding finding in HealthFindings.OrderByUrgency(findings))
            report.Findings.Add(withDetails ? finding : new HealthFinding(finding) { Detail = "" });
        return new SiteCheckResult(report, nodes, replication);
    }

    /// <summary>Whether other nodes of this site might still reach the leader site. Nothing must suggest a promotion then.</summary>
    private static bool MayBeLocalNodeFault(List<HealthFinding> findings, NodeReports nodes)
    {
        if (findings.Exists(static finding => finding.Kind == Kind.NoMajority))
            return true;

        bool isAnyCutOff = nodes.All.Any(static node => node.Progress is { IsCutOff: true });
        bool isAnyConnected = nodes.All.Any(static node => node.Progress is { IsCutOff: false });
        return isAnyCutOff && isAnyConnected;
    }

    private static HealthFinding AsLag(HealthFinding finding) =>
        finding.Kind == Kind.LeaderSiteUnreachable ? new HealthFinding(finding) { Kind = Kind.Lagging } : finding;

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

    private NodeReports CollectReports(NodeReply[] replies, bool withDetails)
    {
        NodeHealth local = localCheck.Run();
        Dictionary<long, NodeHealth> byNode = new() { [options.RaftNodeId] = local };
        foreach (NodeReply reply in replies)
        {
            if (reply.Health is { } health)
                byNode.Add(reply.Node, health);
        }

        SiteNode[] members = [.. membership.ListNodes()];
        if (withDetails)
        {
            foreach (SiteNode member in members)
                member.Details = byNode.GetValueOrDefault((long)member.NodeId)?.Details;
        }

        long[] failedNodes = [.. replies.Where(static reply => reply.HasRequestFailed).Select(static reply => reply.Node)];
        return new NodeReports(members, byNode, local, failedNodes);
    }

    private SiteReport Summarize(NodeReports nodes)
    {
        SiteReport report = new()
        {
            Id = CommandProtoMapper.Id(leadership.SiteId),
            Name = options.ClusterName,
            Endpoint = nodes.Local.Endpoint,
            Leads = leadership.IsLeaderSite,
            AgeMs = 0,
            Tables = (uint)served.Snapshot.Tables.Count,
        };
        // Clients can read from any node, so the site's staleness is that of its stalest node.
        if (!report.Leads && report.Tables > 0 && nodes.All.All(static node => node.HasStalenessMs))
            report.StalenessMs = nodes.All.Max(static node => node.StalenessMs);

        foreach (IReportPart part in parts)
            part.AddToSiteReport(report, nodes);
        return report;
    }

    /// <summary>Lists each message of the nodes' reports once, with the nodes that have sent it.</summary>
    private IEnumerable<HealthFinding> MergeNodeFindings(NodeReports nodes)
    {
        IEnumerable<(long Node, HealthFinding Finding)> all =
            nodes.ByNode.SelectMany(static node => node.Value.Findings, static (node, finding) => (node.Key, finding));
        foreach (IGrouping<string, (long Node, HealthFinding Finding)> group in all.GroupBy(static entry => entry.Finding.Message))
        {
            // A node that holds writes also reports that text as the reason why it is not ready. Other sites look for the epoch.
            (long firstNode, HealthFinding finding) = group.MaxBy(static entry => entry.Finding.HasEpoch);
            long[] ids = [.. group.Select(static entry => entry.Node).Distinct().Order()];
            string nodeNames = $"{(ids.Length == 1 ? "node" : "nodes")} {string.Join(", ", ids)}";
            yield return new HealthFinding(finding)
            {
                Message = finding.Kind == Kind.NodeUnreachable ? $"{group.Key} (seen by {nodeNames})" : $"{nodeNames}: {group.Key}",
                Endpoint = firstNode == options.RaftNodeId ? "" : nodes.ByNode[firstNode].Endpoint,
            };
        }
    }

    /// <param name="HasRequestFailed">Whether the request failed, as opposed to timing out.</param>
    private sealed record NodeReply(long Node, NodeHealth? Health, bool HasRequestFailed = false);
}
