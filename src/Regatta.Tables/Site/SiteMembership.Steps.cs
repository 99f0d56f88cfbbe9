using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Raft;
using Regatta.RaftLog;
using Regatta.Transport;

namespace Regatta.Tables;

/// <summary>How connections and groups follow the list of nodes: each pass goes one step, and a step that is lost is repeated by the next leader.</summary>
public sealed partial class SiteMembership
{
    /// <summary>Brings connections and groups nearer to the list. Called again and again; one call at a time.</summary>
    internal async Task PassAsync(CancellationToken cancellationToken)
    {
        if (_network is null || Catalogue is not { } catalogue)
            return;
        // While this node was away all that it knows may have left.
        if (catalogue.LeaderNodeId == 0)
        {
            NodeList[] lists = await NodeList.AskAsync(_context.Members.Others, _context.Options.VoteTimeout, _context.Time, cancellationToken).ConfigureAwait(false);
            await _network.MeetAsync(lists, forgets: false, cancellationToken).ConfigureAwait(false);
        }
        else if (NodeList.Of(catalogue.Entries.NewestMembers) is { } newest)
        {
            await ConnectAsync(newest, cancellationToken).ConfigureAwait(false);
        }

        if (Committed is not { } list)
            return;
        if (catalogue.Leads())
            await AdmitAsync(list, cancellationToken).ConfigureAwait(false);
        foreach (TableGroup group in _groups().Where(static group => group.Leads()))
            await StepAsync(group, list, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>A node that is still a member of some group stays connected.</summary>
    private async Task ConnectAsync(NodeList list, CancellationToken cancellationToken)
    {
        NodeSet used = NodeSet.Of((int)_context.NodeId);
        foreach (TableGroup group in _groups())
            used = used.Union(MembershipOf(group.Entries.Members).All).Union(MembershipOf(group.Entries.NewestMembers).All);
        IReadOnlyDictionary<long, string> now = _network!.Addresses;
        ImmutableSortedDictionary<long, string> next = now.Where(node => used.Contains((int)node.Key)).ToImmutableSortedDictionary()
            .SetItems(list.Nodes.Select(static node => KeyValuePair.Create((long)node.Id, node.Address)));
        if (next.Count == now.Count && next.All(node => now.GetValueOrDefault(node.Key) == node.Value))
            return;
        foreach (long left in now.Keys.Where(id => !next.ContainsKey(id)))
        {
            // Others are not known yet, or were given up.
            if (Committed?.Former.Contains((int)left) ?? false)
                await DismissAsync(left, cancellationToken).ConfigureAwait(false);
        }

        LogNodes(string.Join(", ", next.Select(static node => $"{node.Key} ({node.Value})")));
        await _network.SetNodesAsync(next, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>The node is to stop: its callers would wait for changes that it does not get any more.</summary>
    private async Task DismissAsync(long id, CancellationToken cancellationToken)
    {
        if (_context.Members.Peer(id) is not { IsConnected: true } peer)
            return;
        using TimeLimit limit = new(_context.Options.VoteTimeout, _context.Time, cancellationToken);
        try
        {
            await peer.CallAsync(0, PeerMethod.Removed, default, limit.Token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            // It may have stopped already. If it starts again it finds out by itself.
        }
    }

    /// <summary>A new node has connected: from now on it can be a member, with the disk that it has.</summary>
    private async Task AdmitAsync(NodeList list, CancellationToken cancellationToken)
    {
        foreach (ListedNode node in list.Nodes.Where(static node => node.Store is null))
        {
            if (await _network!.StoreOfAsync(node.Id, cancellationToken).ConfigureAwait(false) is not { } store)
                continue;
            await Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
            try
            {
                if (Catalogue is { } catalogue && NodeList.Of(catalogue.Entries.NewestMembers) is { } newest && newest.Find(node.Id) is { Store: null } awaited)
                    await WriteAsync(catalogue, newest with { Nodes = newest.Nodes.Replace(awaited, awaited with { Store = store }) }, cancellationToken).ConfigureAwait(false);
            }
            finally
            {
                Turn.Release();
            }
        }
    }

    /// <summary>Changes the members of a group that this node leads by one step, if there is one to do.</summary>
    private async Task StepAsync(TableGroup group, NodeList list, CancellationToken cancellationToken)
    {
        GroupMembers? known = group.Entries.NewestMembers;
        Membership now = MembershipOf(known);
        // First the log says who the members are. Other nodes may have begun with others.
        Membership next = IsInLog(known) ? Next(now, list) : now;
        if (next == now && IsInLog(known))
            return;
        if (list.Find(_context.NodeId) is null)
        {
            // The next leader removes this node, which does not hear of that.
            await group.TransferLeadershipAsync([.. _context.Disks.Successors.Where(id => list.Find(id) is not null && now.Voters.Contains((int)id))], cancellationToken).ConfigureAwait(false);
            return;
        }

        if (group.GroupId == CatalogueGroup && next.Voters != now.Voters)
        {
            // New tables begin with these voters. Others must not depend on what the catalogue's were.
            if (LastGroup() is not { } last || _groups().Any(other => other != group && !(IsInLog(other.Entries.Members) && MembershipOf(other.Entries.Members).Voters == next.Voters)))
                return;
            list = list with { LastGroup = last };
        }

        if (next.Voters != now.Voters && !IsMajorityConnected(next.Voters))
            return;
        if (await ProposeAsync(group, next, list.LastGroup, cancellationToken).ConfigureAwait(false) is null)
            LogMembers(group.Spec.Name, group.GroupId, next);
    }

    /// <returns>As <see cref="IConsensus.ChangeMembersAsync"/>.</returns>
    private async Task<string?> ProposeAsync(TableGroup group, Membership next, long lastGroup, CancellationToken cancellationToken)
    {
        if (group.GroupId != CatalogueGroup)
            return await group.Consensus.ChangeMembersAsync(new GroupMembers(next, default), cancellationToken).ConfigureAwait(false);
        await Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            // An operator may have changed it meanwhile.
            NodeList? newest = NodeList.Of(group.Entries.NewestMembers);
            return newest is null ? LeaderChanged.Reason
                : await group.Consensus.ChangeMembersAsync(new GroupMembers(next, (newest with { LastGroup = lastGroup }).Encode()), cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            Turn.Release();
        }
    }

    private static bool IsInLog(GroupMembers? members) => members is not null && !members.Note.Span.SequenceEqual(Assumed);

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
            connected = IsConnected(id) ? connected.With(id) : connected;
        return connected.IsMajorityOf(voters);
    }

    [LoggerMessage(LogLevel.Information, "The site has the nodes {Nodes}")]
    private partial void LogNodes(string nodes);

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {Group}) has the {Members}")]
    private partial void LogMembers(string table, long group, Membership members);
}
