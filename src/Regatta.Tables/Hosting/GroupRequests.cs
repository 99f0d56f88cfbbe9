using Regatta.RaftLog.Engines;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Site;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Routes incoming requests from other nodes to the component of this node that handles them: a Raft group, <c>SiteMembership</c> or
/// <c>SnapshotStaging</c>.
/// </summary>
internal sealed class GroupRequests(GroupContext context, GroupSet groups, SiteMembership membership, SnapshotStaging staging) : ISiteGroups
{
    public SiteDisks Disks => context.Disks;

    public INodeConsensus Consensus => context.Consensus;

    public TableGroup? Find(long groupId) => groups.Find(groupId);

    public ReadOnlyMemory<byte> TellMembers(long groupId, ReadOnlyMemory<byte> request)
    {
        TableGroup group = Find(groupId) ?? throw new IOException($"group {groupId} does not run on this node");
        // Read the commit index first, so that the reported membership is at least as recent as that index.
        long commit = group.Entries.Commit;
        return MembersRequest.Answer(request, membership.MembersFor(group), commit);
    }

    public void Leave(long toldBy) => membership.Leave(toldBy);

    public Task<ReadOnlyMemory<byte>> ChangeNodesAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        membership.HandleAsync(request, cancellationToken);

    public bool Stage(long fromNode, long groupId, UInt128 files) => staging.StageFrom(fromNode, groupId, files);
}
