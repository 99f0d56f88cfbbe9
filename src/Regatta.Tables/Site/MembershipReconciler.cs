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
    public async Task<bool> PassAsync(CancellationToken cancellationToken)
    {
        if (site.Catalogue is not { } catalogue)
            return false;
        // If no leader is known, ask the peers for the current node list. The membership might have changed completely while this node was
        // down.
        if (catalogue.LeaderNodeId == 0)
        {
            NodeList[] lists = await NodeList.AskAsync(context.Members.Others, context.Options.VoteTimeout, context.Time, cancellationToken)
                .ConfigureAwait(false);
            await network.MeetAsync(lists, forgets: false, cancellationToken).ConfigureAwait(false);
        }
        else if (NodeList.Of(catalogue.Entries.NewestMembers) is { } newest)
        {
            await ConnectAsync(newest, cancellationToken).ConfigureAwait(false);
        }

        bool isSettled = catalogue.LeaderNodeId != 0
            && await network.AnnounceAddressAsync(address => MoveAsync(catalogue, address, cancellationToken)).ConfigureAwait(false);
        if (site.Committed is not { } list)
            return !isSettled;
        if (catalogue.Leads())
            await AdmitAsync(list, cancellationToken).ConfigureAwait(false);
        TableGroup[] due = [.. groups.Running.Where(group => group.Leads() && NextStep(group, list) is not null)];
        foreach (TableGroup group in due)
            await StepAsync(group, list, cancellationToken).ConfigureAwait(false);
        return due.Length > 0 || !isSettled || list.Nodes.Any(static node => node.Store is null);
    }

    /// <summary>
    /// Updates this node's address in the site's node list, if there is one. The list does not exist until the site's first membership
    /// change.
    /// </summary>
    /// <returns>False if the update must be retried.</returns>
    private async Task<bool> MoveAsync(TableGroup catalogue, string address, CancellationToken cancellationToken)
    {
        try
        {
            return (await catalogue.ReadBarrierAsync(cancellationToken).ConfigureAwait(false)).Succeeded
                && (site.Committed?.Find(context.NodeId) is not { } self || self.Address == address
                    || await site.AddAsync(self.Id, address, cancellationToken).ConfigureAwait(false) is null);
        }
        catch (TimeoutException)
        {
            return false;
        }
    }

    /// <summary>
    /// Updates the connections to match the node list. A removed node stays connected while it is still a member of some group.
    /// </summary>
    private async Task ConnectAsync(NodeList list, CancellationToken cancellationToken)
    {
        NodeSet used = NodeSet.Of((int)context.NodeId);
        foreach (TableGroup group in groups.Running)
            used = used.Union(site.MembershipOf(group.Entries.Members).All).Union(site.MembershipOf(group.Entries.NewestMembers).All);
        IReadOnlyDictionary<long, string> now = network.Addresses;
        ImmutableSortedDictionary<long, string> next = now.Where(node => used.Contains((int)node.Key)).ToImmutableSortedDictionary()
            .SetItems(list.Nodes.Select(static node => KeyValuePair.Create((long)node.Id, node.Address)));
        if (next.Count == now.Count && next.All(node => now.GetValueOrDefault(node.Key) == node.Value))
            return;
        foreach (long left in now.Keys.Where(id => !next.ContainsKey(id)))
        {
            // Tell a node to stop only if its removal is committed.
            if (site.Committed?.Former.Contains((int)left) ?? false)
                await DismissAsync(left, cancellationToken).ConfigureAwait(false);
        }

        LogNodes(string.Join(", ", next.Select(static node => $"{node.Key} ({node.Value})")));
        await network.SetNodesAsync(next, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Tells a removed node to stop. Otherwise its clients would wait for changes that it no longer receives.</summary>
    private async Task DismissAsync(long id, CancellationToken cancellationToken)
    {
        if (context.Members.Peer(id) is not { IsConnected: true } peer)
            return;
        using TimeLimit limit = new(context.Options.VoteTimeout, context.Time, cancellationToken);
        try
        {
            await peer.CallAsync(0, PeerMethod.Removed, default, limit.Token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            // The removed node may have stopped already. If it starts again, it detects its removal by itself.
        }
    }

    /// <summary>
    /// Asks each newly added node for the id of its data directory, and stores the id in the node list. A node can join Raft groups only
    /// after its id is stored.
    /// </summary>
    private async Task AdmitAsync(NodeList list, CancellationToken cancellationToken)
    {
        foreach (ListedNode node in list.Nodes.Where(static node => node.Store is null))
        {
            if (await network.StoreOfAsync(node.Id, cancellationToken).ConfigureAwait(false) is not { } store)
                continue;
            await site.Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
            try
            {
                if (site.Catalogue is { } catalogue && NodeList.Of(catalogue.Entries.NewestMembers) is { } newest
                    && newest.Find(node.Id) is { Store: null } awaited)
                    await site.WriteAsync(catalogue, newest with { Nodes = newest.Nodes.Replace(awaited, awaited with { Store = store }) },
                        cancellationToken).ConfigureAwait(false);
            }
            finally
            {
                site.Turn.Release();
            }
        }
    }

    /// <summary>Makes a group's next membership change, if one is needed and this node is the group's leader.</summary>
    private async Task StepAsync(TableGroup group, NodeList list, CancellationToken cancellationToken)
    {
        if (!group.Leads() || NextStep(group, list) is not (var now, var next))
            return;
        if (list.Find(context.NodeId) is null)
        {
            // This node is being removed. Transfer the leadership, and let the next leader remove it from the group.
            await group.TransferLeadershipAsync(
                [.. context.Disks.Successors.Where(id => list.Find(id) is not null && now.Voters.Contains((int)id))],
                cancellationToken).ConfigureAwait(false);
            return;
        }

        if (group.GroupId == SiteMembership.CatalogueGroup && next.Voters != now.Voters)
        {
            // Change the catalogue's voters last, because new tables inherit them. Wait until every other group has the new voters in its
            // log.
            if (site.LastGroup() is not { } last || groups.Running.Any(other => other != group
                && !(SiteMembership.IsInLog(other.Entries.Members) && site.MembershipOf(other.Entries.Members).Voters == next.Voters)))
                return;
            list = list with { LastGroup = last };
        }

        if (next.Voters != now.Voters && !IsMajorityConnected(next.Voters))
            return;
        if (await ProposeAsync(group, next, list.LastGroup, cancellationToken).ConfigureAwait(false) is null)
            LogMembers(group.Spec.Name, group.GroupId, next);
    }

    /// <summary>Proposes a new membership for the group.</summary>
    /// <returns>Null on success, otherwise the reason for the failure. See <see cref="IConsensus.ChangeMembersAsync"/>.</returns>
    private async Task<string?> ProposeAsync(TableGroup group, Membership next, long lastGroup, CancellationToken cancellationToken)
    {
        if (group.GroupId != SiteMembership.CatalogueGroup)
            return await group.Consensus.ChangeMembersAsync(new GroupMembers(next, default), cancellationToken).ConfigureAwait(false);
        await site.Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            // Read the node list again, because an operator may have changed it in the meantime.
            NodeList? newest = NodeList.Of(group.Entries.NewestMembers);
            return newest is null ? SiteMembership.LeaderChanged.Reason
                : await group.Consensus.ChangeMembersAsync(
                    new GroupMembers(next, (newest with { LastGroup = lastGroup }).Encode()), cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            site.Turn.Release();
        }
    }

    /// <summary>Returns the group's next membership change, or null if its members already match the site's node list.</summary>
    private (Membership Now, Membership Next)? NextStep(TableGroup group, NodeList list)
    {
        GroupMembers? known = group.Entries.NewestMembers;
        Membership now = site.MembershipOf(known);
        // If the log does not record the membership yet, write it there unchanged first. Until then, nodes can disagree about the members.
        Membership next = SiteMembership.IsInLog(known) ? Next(now, list) : now;
        return next == now && SiteMembership.IsInLog(known) ? null : (now, next);
    }

    private static Membership Next(Membership now, NodeList list)
    {
        NodeSet joining = list.Joined.Except(now.All);
        if (joining.Count > 0)
            return now with { Learners = now.Learners.Union(joining) };
        foreach (int learner in now.Learners.Intersect(list.Joined))
            return new Membership(now.Voters.With(learner), now.Learners.Without(learner));
        NodeSet leaving = now.All.Except(list.Ids);
        foreach (int voter in now.Voters.Intersect(leaving))
            return new Membership(now.Voters.Without(voter), now.Learners.Except(leaving));
        return now with { Learners = now.Learners.Except(leaving) };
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
