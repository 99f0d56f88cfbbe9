using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>Answers other nodes about the tables that this node pulls from the upstream site.</summary>
internal sealed class FollowerPeerHandler(
    ServedTables tables, SiteFollower follower, ReplicationAdmin following, InitialSyncTracker initialSync,
    NodeStallDetector progress) : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Following, _ => new() { Following = following.GetLocalStatus() }),
        new(Kind.Catalogue, _ => new() { Catalogue = follower.PauseGate.GetPauseVerdict() }),
        new(Kind.Arrivals, request => new() { Arrivals = initialSync.GetSyncTargets(request.Arrivals) }),
        new(Kind.Adopt, request => Adopt(request.Adopt, isDryRun: false)),
        new(Kind.AdoptDryRun, request => Adopt(request.AdoptDryRun, isDryRun: true)),
        new(Kind.Reach, CheckReachAsync),
    ];

    private NodeResponse Adopt(AdoptRequest request, bool isDryRun)
    {
        if (following.StartAdoptingLeaderSiteCopy(tables.GetEvenIfSyncing(request.Table), isDryRun) is { } error)
            throw error.ToException();
        return new() { Adopt = new() };
    }

    /// <summary>Says whether a table would be replicated if this node became its Raft leader.</summary>
    private async Task<NodeResponse> CheckReachAsync(NodeRequest request, CancellationToken token)
    {
        string table = request.Reach.Table.DecodeName();
        if (progress.GetStallError(table: null) is not null)
            return new() { Reach = new() { Reaches = false } };
        return new() { Reach = new() { Reaches = await follower.CanReachUpstreamAsync(table, token) } };
    }
}
