using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Health;

/// <summary>
/// Watches this node's progress from outside the threads that can hang. While the node is impaired, it asks the peers whether one of them
/// does better. If so, the node yields: it is not ready, and sends its callers elsewhere. A healthy node sends no messages.
/// </summary>
internal sealed partial class NodeStallMonitor(
    NodeStallDetector progress, PeerRpcClient rpc, SiteLeadership leadership, TableCatalogue catalogue, ServedTables served,
    ServerOptions options, TimeProvider time, ILogger<NodeStallMonitor> logger)
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan LeaderTransferTimeout = TimeSpan.FromSeconds(3);

    // A link that all nodes share can make any node that pulls look slow. Each node must get time to finish.
    private readonly RetryGate _leaderTransferBackoff = new(new Backoff(TimeSpan.FromSeconds(2), TimeSpan.FromMinutes(30), Random.Shared));
    private bool _hadHealthierPeer;

    /// <summary>Runs until cancelled. Call it once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(CheckAsync, CheckInterval, time, logger, stopping);

    private async Task CheckAsync(CancellationToken stopping)
    {
        progress.Observe();
        (long Node, NodeResponse Response)[] peers = [];
        if (progress.SustainedImpairment != default)
            peers = await rpc.CallPeersAsync(new NodeRequest { Health = new HealthRequest() }, CheckInterval, stopping);

        ImpairmentRank localRank = progress.SustainedImpairment;
        long[] healthierPeers =
            [.. peers.Where(peer => IsPeerHealthier(peer.Response.Health?.Progress, localRank)).Select(static peer => peer.Node)];
        // A node that reaches no peer has no Raft leader, and so is not ready. While its Raft thread hangs, it cannot notice that itself.
        bool hangsAlone = progress.HasStalledLog && peers.Length == 0 && rpc.PeerIds.Any();
        bool isOutranked = healthierPeers.Length > 0 || hangsAlone;

        // Change only after two equal results. When a whole site recovers, some node is always first, and a busy peer can miss a request.
        bool isConfirmed = isOutranked == _hadHealthierPeer || localRank == default;
        if (isConfirmed && isOutranked != progress.HasHealthierPeer)
            SetYieldingToHealthierPeer(isOutranked);
        _hadHealthierPeer = isOutranked;
        if (localRank == default)
            _leaderTransferBackoff.RecordSuccess();

        bool canTransfer = healthierPeers.Length > 0 && !progress.HasStalledLog;
        if (progress.HasHealthierPeer && canTransfer && progress.GetImpairments().Any(ImpairsLeadership))
            await TransferLeadershipAsync(healthierPeers, stopping);
    }

    private static bool IsPeerHealthier(PeerProgress? peer, ImpairmentRank localRank) =>
        peer is { IsServing: true }
        && localRank.IsWorseThan(new ImpairmentRank(HasStalledDisk: false, (int)peer.StaleTables, peer.IsCutOff));

    private void SetYieldingToHealthierPeer(bool isYielding)
    {
        progress.HasHealthierPeer = isYielding;
        if (isYielding)
            LogYields(progress.GetImpairments().FirstOrDefault()?.Message);
        else
            LogResumes();
    }

    /// <summary>
    /// A Raft leader without the witnesses' lease renews no watermarks and expires no leases, which affects all sites. One that is cut off
    /// from another group's leader keeps that node from its own tables, and pulls nothing without the catalogue.
    /// At a follower site, one whose link is too slow or whose upstream is stale makes the whole site lag.
    /// One that cannot apply entries answers no writes.
    /// </summary>
    private bool ImpairsLeadership(Impairment impairment)
    {
        if (impairment.Cause is StallCause.Disk or StallCause.NoLeader)
            return true;
        if (leadership.IsLeaderSite)
            return impairment.Cause == StallCause.CutOff;
        return (impairment.Cause is StallCause.CutOff or StallCause.Stale) && _leaderTransferBackoff.CanRetry(time);
    }

    /// <summary>The next check repeats a transfer that fails.</summary>
    private async Task TransferLeadershipAsync(long[] successors, CancellationToken stopping)
    {
        using TimeLimit limit = new(LeaderTransferTimeout, time, stopping);
        ITableGroup[] ledGroups = [.. served.Snapshot.Tables.Select(static table => table.Group).Append(catalogue.Group)
            .Where(group => group.LeaderNodeId == options.RaftNodeId)];
        if (ledGroups.Length > 0)
            _leaderTransferBackoff.RecordFailure(time);
        await Task.WhenAll(
            ledGroups.Select((group, index) => group.MoveLeaderAsync(successors[index % successors.Length], limit.Token).AsTask()));
    }

    [LoggerMessage(LogLevel.Warning, "Node is not ready, because it makes no progress: {Reason}")]
    private partial void LogYields(string? reason);

    [LoggerMessage(LogLevel.Information, "Node no longer does worse than its peers")]
    private partial void LogResumes();
}
