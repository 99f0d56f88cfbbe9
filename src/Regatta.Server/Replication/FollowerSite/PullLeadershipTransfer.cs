using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Security.Connections;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Transfers a table's Raft leadership within a follower site if the current leader has been unable to reach the leader site for a while,
/// or falls further and further behind, and another node reaches it. It also does so if another node gets its answers much sooner. Only the
/// Raft leader pulls a table's changes.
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

    // A fetch that has run for longer stays with a slow node, because the next node would begin its snapshot or large value again.
    private static readonly TimeSpan MaxDiscardedWork = TimeSpan.FromSeconds(10);

    // On a link that loses packets, whichever node fetches much data has slow probes. The nodes must not take turns for ever.
    private readonly RetryGate _discardGate = new(new Backoff(TimeSpan.FromMinutes(2), TimeSpan.FromMinutes(30), Random.Shared));

    // Both by Raft group id.
    private Dictionary<long, long> _fetchingSince = [];
    private Dictionary<long, long> _unreachableSince = [];
    private bool _hadProblem;

    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(CheckAsync, CheckInterval, time, logger, cancellationToken);

    private async Task CheckAsync(CancellationToken cancellationToken)
    {
        await TransferFailingTablesAsync(cancellationToken);
        _fetchingSince = getTargets().Where(IsFetching).Select(static target => target.Group.GroupId)
            .ToDictionary(static group => group, group => _fetchingSince.GetValueOrDefault(group, time.GetTimestamp()));
        if (upstream.IsCongested)
            await TransferToFasterPeersAsync(cancellationToken);
    }

    private async Task TransferFailingTablesAsync(CancellationToken cancellationToken)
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

    /// <summary>
    /// A thin link delays even a quiet table by seconds. If all nodes share the link, a peer's request waits in the same queue, and cannot
    /// overtake this node's probe.
    /// </summary>
    private async Task TransferToFasterPeersAsync(CancellationToken cancellationToken)
    {
        PullTarget[] tables = [.. getTargets().Where(IsMovable).Where(target => !IsFetching(target) || MayDiscardFetch(target))];
        if (tables.Length == 0)
            return;
        long[] peers = [.. rpc.PeerIds];
        bool[] results = await Task.WhenAll(peers.Select(peer => OvertakesProbeAsync(peer, cancellationToken)));
        long[] fasterPeers = [.. peers.Where((_, index) => results[index])];
        if (fasterPeers.Length == 0)
            return;
        if (tables.Any(IsFetching))
            _discardGate.RecordFailure(time);
        for (int i = 0; i < tables.Length; i++)
            await TransferLeadershipAsync(tables[i], fasterPeers[i % fasterPeers.Length], cancellationToken);
    }

    /// <summary>Whether a peer gets an answer from its upstream while an earlier probe of this node is still unanswered.</summary>
    private async Task<bool> OvertakesProbeAsync(long peer, CancellationToken cancellationToken)
    {
        long askedAt = time.GetTimestamp();
        NodeRequest request = CreateReachRequest(LeaderSiteTables.CatalogueTableName);
        NodeResponse? response = await rpc.TryCallAsync(peer, request, RequestTimeout, cancellationToken);
        return response?.Reach?.Reaches == true && upstream.UnansweredDuration > time.GetElapsedTime(askedAt);
    }

    private static NodeRequest CreateReachRequest(string table) =>
        new() { Reach = new ReachRequest { Table = ByteString.CopyFromUtf8(table) } };

    /// <summary>Whether another node could pull the table. That would not help a fenced or refused one.</summary>
    private bool IsMovable(PullTarget target) => getStatus(target.Group.GroupId)?.State
        is PullState.Following or PullState.CatchingUp or PullState.Snapshot or PullState.LeaderUnreachable;

    /// <summary>Whether this node may hold a part of a snapshot or of a large value, which another node would fetch again.</summary>
    private bool IsFetching(PullTarget target)
    {
        if (getStatus(target.Group.GroupId) is not { } status)
            return false;
        return status.State == PullState.Snapshot || status.LeaderSiteRevision > target.Group.Reader.Revision;
    }

    private bool MayDiscardFetch(PullTarget target)
    {
        long since = _fetchingSince.GetValueOrDefault(target.Group.GroupId, time.GetTimestamp());
        return time.GetElapsedTime(since) < MaxDiscardedWork && _discardGate.CanRetry(time);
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
        var responses = await rpc.CallPeersAsync(CreateReachRequest(table), RequestTimeout, cancellationToken);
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
