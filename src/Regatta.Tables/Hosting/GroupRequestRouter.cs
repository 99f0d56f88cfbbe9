using Regatta.RaftLog.Engines;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Site;

namespace Regatta.Tables.Hosting;

internal sealed class GroupRequestRouter(GroupContext context, GroupSet groups, SiteMembership membership, SnapshotStaging staging)
    : IGroupRequestTarget
{
    public SiteDiskTracker Disks => context.Disks;

    public INodeConsensus Consensus => context.Consensus;

    public TableGroup? Find(long groupId) => groups.Find(groupId);

    public ReadOnlyMemory<byte> HandleMembersRequest(long groupId, ReadOnlyMemory<byte> request)
    {
        TableGroup group = Find(groupId) ?? throw new IOException($"group {groupId} does not run on this node");
        // Read the commit index first, so that the reported membership is at least as recent as that index.
        long commit = group.Log.CommitIndex;
        return MembersRequest.EncodeReply(request, membership.GetSnapshotMembers(group), commit);
    }

    public void OnLocalNodeRemoved(long fromNode) => membership.OnLocalNodeRemoved(fromNode);

    public Task<ReadOnlyMemory<byte>> ChangeNodesAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        membership.HandleAsync(request, cancellationToken);

    public bool EnsureSnapshotStaging(long fromNode, long groupId, UInt128 snapshotHash) =>
        staging.EnsureStagingFromPeer(fromNode, groupId, snapshotHash);
}
