using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Groups;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// Carries out changes to the site's list of nodes: updates this node's connections, and the membership of each Raft group that it leads.
/// Each pass makes at most one change per group. If a proposed change is lost, the next leader proposes it again.
/// </summary>
internal sealed partial class MembershipReconciler(GroupContext context, SiteMembership site, SiteNetwork network, GroupSet groups)
{
    private readonly ILogger _logger = context.Loggers.CreateLogger<MembershipReconciler>();

    /// <summary>Moves connections and group memberships one step closer to the site's node list. Calls must not overlap.</summary>
    /// <returns>True if more changes are pending, so that another pass is needed.</returns>
    public async Task<bool> ReconcileAndCheckPendingAsync(CancellationToken cancellationToken)
    {
        if (site.Catalogue is not { } catalogue)
            return false;
        // If no leader is known, ask the peers for the current node list. The membership might have changed completely while this node was
        // down.
        if (catalogue.LeaderNodeId == 0)
        {
            NodeList[] lists =
                await NodeList.QueryPeersAsync(context.Members.Peers, context.Options.VoteTimeout, context.Time, cancellationToken)
                    .ConfigureAwait(false);
            await network.ConnectToListedNodesAsync(lists, dropRemoved: false, cancellationToken).ConfigureAwait(false);
        }
        else if (NodeList.Decode(catalogue.Log.LatestMembers) is { } newest)
        {
            await UpdateConnectionsAsync(newest, cancellationToken).ConfigureAwait(false);
        }

        bool isAnnounced = catalogue.LeaderNodeId != 0
            && await network.AnnounceAddressAsync(address => UpdateAddressAsync(catalogue, address, cancellationToken))
                .ConfigureAwait(false);
        if (site.CommittedNodes is not { } list)
            return !isAnnounced;
        if (catalogue.IsLeader())
            await RecordNewNodeStoreIdsAsync(list, cancellationToken).ConfigureAwait(false);
        TableGroup[] dueGroups = [.. groups.Running.Where(group => group.IsLeader() && PlanChange(group, list) is not null)];
        foreach (TableGroup group in dueGroups)
            await ReconcileGroupAsync(group, list, cancellationToken).ConfigureAwait(false);
        return dueGroups.Length > 0 || !isAnnounced || list.Nodes.Any(static node => node.StoreId is null);
    }

    /// <summary>The site's node list does not exist until the first membership change, so there may be nothing to update.</summary>
    /// <returns>False if the update must be retried.</returns>
    private async Task<bool> UpdateAddressAsync(TableGroup catalogue, string address, CancellationToken cancellationToken)
    {
        try
        {
            return (await catalogue.ReadBarrierAsync(cancellationToken).ConfigureAwait(false)).Succeeded
                && (site.CommittedNodes?.Find(context.NodeId) is not { } self || self.Address == address
                    || await site.AddAsync(self.Id, address, cancellationToken).ConfigureAwait(false) is null);
        }
        catch (TimeoutException)
        {
            return false;
        }
    }

    /// <summary>A removed node stays connected while it is still a member of some group.</summary>
    private async Task UpdateConnectionsAsync(NodeList list, CancellationToken cancellationToken)
    {
        NodeSet nodesInUse = NodeSet.Of((int)context.NodeId);
        foreach (TableGroup group in groups.Running)
            nodesInUse =
                nodesInUse.Union(site.GetMembership(group.Log.CommittedMembers).All).Union(site.GetMembership(group.Log.LatestMembers).All);
        IReadOnlyDictionary<long, string> current = network.Addresses;
        ImmutableSortedDictionary<long, string> next = current.Where(node => nodesInUse.Contains((int)node.Key))
            .ToImmutableSortedDictionary().SetItems(list.Nodes.Select(static node => KeyValuePair.Create((long)node.Id, node.Address)));
        if (next.Count == current.Count && next.All(node => current.GetValueOrDefault(node.Key) == node.Value))
            return;
        foreach (long removedId in current.Keys.Where(id => !next.ContainsKey(id)))
        {
            // Tell a node to stop only if its removal is committed.
            if (site.CommittedNodes?.RemovedIds.Contains((int)removedId) ?? false)
                await NotifyRemovedAsync(removedId, cancellationToken).ConfigureAwait(false);
        }

        LogNodes(string.Join(", ", next.Select(static node => $"{node.Key} ({node.Value})")));
        await network.SetNodesAsync(next, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Tells a removed node to stop. Otherwise its clients would wait for changes that it no longer receives.</summary>
    private async Task NotifyRemovedAsync(long id, CancellationToken cancellationToken)
    {
        if (context.Members.GetPeer(id) is not { IsConnected: true } peer)
            return;
        using TimeLimit timeout = new(context.Options.VoteTimeout, context.Time, cancellationToken);
        try
        {
            await peer.CallAsync(0, PeerMethod.Removed, default, timeout.Token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            // The removed node may have stopped already. If it starts again, it detects its removal by itself.
        }
    }

    /// <summary>A node can join Raft groups only after its store id is in the node list.</summary>
    private async Task RecordNewNodeStoreIdsAsync(NodeList list, CancellationToken cancellationToken)
    {
        foreach (ListedNode node in list.Nodes.Where(static node => node.StoreId is null))
        {
            if (await network.QueryStoreIdAsync(node.Id, cancellationToken).ConfigureAwait(false) is not { } storeId)
                continue;
            using SemaphoreScope held = await site.ChangeLock.EnterAsync(cancellationToken).ConfigureAwait(false);
            if (site.Catalogue is { } catalogue && NodeList.Decode(catalogue.Log.LatestMembers) is { } newest
                && newest.Find(node.Id) is { StoreId: null } newNode)
                await site.CommitNodesAsync(
                    catalogue, newest with { Nodes = newest.Nodes.Replace(newNode, newNode with { StoreId = storeId }) },
                    cancellationToken).ConfigureAwait(false);
        }
    }

    private async Task ReconcileGroupAsync(TableGroup group, NodeList list, CancellationToken cancellationToken)
    {
        if (!group.IsLeader() || PlanChange(group, list) is not (var current, var next))
            return;
        if (list.Find(context.NodeId) is null)
        {
            // This node is being removed. Transfer the leadership, and let the next leader remove it from the group.
            IEnumerable<long> successors = context.Disks.GetLeaderTransferCandidates(group.GroupId)
                .Where(id => list.Find(id) is not null && current.Voters.Contains((int)id));
            await group.TransferLeadershipAsync([.. successors], cancellationToken).ConfigureAwait(false);
            return;
        }

        if (group.GroupId == SiteMembership.CatalogueGroupId && next.Voters != current.Voters)
        {
            // Change the catalogue's voters last, because new tables inherit them. Wait until every other group has the new voters in its
            // log.
            if (site.GetLastGroupId() is not { } lastGroupId || groups.Running.Any(other => other != group
                && !(SiteMembership.IsInLog(other.Log.CommittedMembers)
                    && site.GetMembership(other.Log.CommittedMembers).Voters == next.Voters)))
                return;
            list = list with { LastGroupIdAtVoterChange = lastGroupId };
        }

        if (next.Voters != current.Voters && !IsMajorityConnected(next.Voters))
            return;
        if (await ProposeAsync(group, next, list.LastGroupIdAtVoterChange, cancellationToken).ConfigureAwait(false) is null)
            LogMembers(group.Spec.Name, group.GroupId, next);
    }

    /// <returns>Null on success, otherwise the reason for the failure. See <see cref="IConsensus.ChangeMembersAsync"/>.</returns>
    private async Task<string?> ProposeAsync(TableGroup group, Membership next, long lastGroupId, CancellationToken cancellationToken)
    {
        if (group.GroupId != SiteMembership.CatalogueGroupId)
            return await group.Consensus.ChangeMembersAsync(new GroupMembers(next, default), cancellationToken).ConfigureAwait(false);
        using SemaphoreScope held = await site.ChangeLock.EnterAsync(cancellationToken).ConfigureAwait(false);
        // Read the node list again, because an operator may have changed it in the meantime.
        NodeList? newest = NodeList.Decode(group.Log.LatestMembers);
        if (newest is null)
            return SiteMembership.LeaderChangedRefusal.Reason;
        return await group.Consensus.ChangeMembersAsync(
            new GroupMembers(next, (newest with { LastGroupIdAtVoterChange = lastGroupId }).Encode()),
            cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Returns null if the group's members already match the site's node list.</summary>
    private (Membership Current, Membership Next)? PlanChange(TableGroup group, NodeList list)
    {
        GroupMembers? members = group.Log.LatestMembers;
        Membership current = site.GetMembership(members);
        // If the log does not record the membership yet, write it there unchanged first. Until then, nodes can disagree about the members.
        Membership next = SiteMembership.IsInLog(members) ? GetNextMembership(current, list) : current;
        return next == current && SiteMembership.IsInLog(members) ? null : (current, next);
    }

    private static Membership GetNextMembership(Membership current, NodeList list)
    {
        NodeSet joining = list.EverConnectedIds.Except(current.All);
        if (joining.Count > 0)
            return current with { Learners = current.Learners.Union(joining) };
        foreach (int learner in current.Learners.Intersect(list.EverConnectedIds))
            return new Membership(current.Voters.With(learner), current.Learners.Without(learner));
        NodeSet leaving = current.All.Except(list.Ids);
        foreach (int voter in current.Voters.Intersect(leaving))
            return new Membership(current.Voters.Without(voter), current.Learners.Except(leaving));
        return current with { Learners = current.Learners.Except(leaving) };
    }

    private bool IsMajorityConnected(NodeSet voters)
    {
        NodeSet connected = NodeSet.Empty;
        foreach (int id in voters)
            connected = site.IsConnected(id) ? connected.With(id) : connected;
        return connected.IsMajorityOf(voters);
    }

    [LoggerMessage(LogLevel.Information, "The site has the nodes {Nodes}")]
    private partial void LogNodes(string nodes);

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {Group}) has the {Members}")]
    private partial void LogMembers(string table, long group, Membership members);
}
