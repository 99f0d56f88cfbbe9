using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Transfers a table's Raft leadership within a follower site if the current leader has been unable to reach the leader site for a while,
/// or falls further and further behind, and another node reaches it. Only the Raft leader pulls a table's changes.
/// </summary>
/// <param name="getTargets">Returns the tables that are replicated from the leader site.</param>
/// <param name="getStatus">Returns a table's replication status by Raft group id, or null if this node does not pull that table.</param>
internal sealed partial class PullLeadershipTransfer(
    PeerRpcClient rpc, Func<IEnumerable<PullTarget>> getTargets, Func<long, PullStatus?> getStatus, GrowingBacklogDetector backlogs,
    UpstreamWatermarkProbe upstream, TimeProvider time, ILogger<PullLeadershipTransfer> logger)
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);

    // How long this node must be unable to reach the leader site before it gives up a table's Raft leadership. If only one node of the
    // leader site has failed, this is long enough to notice and switch to another.
    private static readonly TimeSpan LeaderSiteUnreachableTimeout = TimeSpan.FromSeconds(3);

    // If a link fails in one direction, changes still arrive, and only a ping notices it after ten seconds. Waiting any longer would miss
    // guarantee G12. A node of the leader site that fails is replaced before this time.
    private static readonly TimeSpan UnansweredProbeTimeout = TimeSpan.FromSeconds(8);
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(3);
    private static readonly TimeSpan TransferTimeout = TimeSpan.FromSeconds(5);

    private Dictionary<long, long> _unreachableSince = [];
    private bool _hadProblem;

    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(CheckAsync, CheckInterval, time, logger, cancellationToken);

    private async Task CheckAsync(CancellationToken cancellationToken)
    {
        List<long> slowGroups = backlogs.FindSlowTables(group => getStatus(group)?.State is PullState.Following or PullState.CatchingUp);
        List<PullTarget> toTransfer = SelectTablesToTransfer(slowGroups);
        if (toTransfer.Count == 0)
            return;
        // Checking one table is enough: the connection to the leader site is what matters.
        long[] connectedNodes = await FindPeersReachingUpstreamAsync(toTransfer[0].Name, cancellationToken);
        for (int i = 0; i < toTransfer.Count && connectedNodes.Length > 0; i++)
        {
            // Check again, because this node might have reconnected to the leader site in the meantime. A needless transfer could lose a
            // pending `regatta table adopt` command, which is kept only in the Raft leader's memory.
            if (IsDisconnected(toTransfer[i]) || slowGroups.Contains(toTransfer[i].Group.GroupId))
                await TransferLeadershipAsync(toTransfer[i], connectedNodes[i % connectedNodes.Length], cancellationToken);
        }
    }

    private bool IsDisconnected(PullTarget target) => getStatus(target.Group.GroupId)?.State == PullState.LeaderUnreachable;

    /// <summary>
    /// Returns the tables whose Raft leadership should move, because their replication has been unable to reach the leader site for at
    /// least <c>LeaderSiteUnreachableTimeout</c>. The waiting period then starts over for those tables. The first one is skipped if the
    /// upstream stopped answering long before its stream broke.
    /// </summary>
    /// <param name="slowGroups">The group ids of tables that are due at once.</param>
    private List<PullTarget> SelectTablesToTransfer(List<long> slowGroups)
    {
        List<PullTarget> toTransfer = [];
        Dictionary<long, long> waiting = [];
        bool isNoticedLate = !_hadProblem && upstream.UnansweredDuration >= UnansweredProbeTimeout;
        foreach (PullTarget target in getTargets())
        {
            long group = target.Group.GroupId;
            if (!IsDisconnected(target) && !slowGroups.Contains(group))
                continue;
            long since = _unreachableSince.GetValueOrDefault(group, time.GetTimestamp());
            if (time.GetElapsedTime(since) >= LeaderSiteUnreachableTimeout || slowGroups.Contains(group) || isNoticedLate)
                toTransfer.Add(target);
            else
                waiting.Add(group, since);
        }

        (_unreachableSince, _hadProblem) = (waiting, waiting.Count + toTransfer.Count > 0);
        return toTransfer;
    }

    private async Task<long[]> FindPeersReachingUpstreamAsync(string table, CancellationToken cancellationToken)
    {
        NodeRequest request = new() { Reach = new ReachRequest { Table = ByteString.CopyFromUtf8(table) } };
        var responses = await rpc.CallPeersAsync(request, RequestTimeout, cancellationToken);
        return [.. responses.Where(static other => other.Response.Reach?.Reaches == true).Select(static other => other.Node)];
    }

    private async Task TransferLeadershipAsync(PullTarget target, long node, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(TransferTimeout, time, cancellationToken);
        try
        {
            string? error = await target.Group.MoveLeaderAsync(node, limit.Token);
            if (error is null)
                LogMoved(target.Name, target.Group.GroupId, node);
            else
                LogNotMoved(target.Name, target.Group.GroupId, node, error);
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            LogNotMoved(target.Name, target.Group.GroupId, node, "it did not become the leader in time");
        }
    }

    [LoggerMessage(LogLevel.Warning,
        "Leadership of table {Table} (group {GroupId}) moved to node {Node}, because this node cannot reach the leader site "
        + "or keep up with it")]
    private partial void LogMoved(string table, long groupId, long node);

    [LoggerMessage(LogLevel.Warning,
        "Leadership of table {Table} (group {GroupId}) could not be moved to node {Node}, which reaches the leader site: {Reason}")]
    private partial void LogNotMoved(string table, long groupId, long node, string reason);
}
