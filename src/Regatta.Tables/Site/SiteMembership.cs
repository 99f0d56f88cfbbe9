using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Groups;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>Thread-safe.</summary>
/// <remarks>
/// An operator's change first updates the list of nodes, which is stored in the catalogue's Raft log. Each group's leader then changes the
/// group's members to match, one voter at a time. A new node is a learner until it has caught up. The catalogue's own group changes last,
/// because new tables start with its members. See docs/design/consensus.md#membership.
/// </remarks>
public sealed class SiteMembership : ISiteMembership
{
    private const string NoLeaderReason = "the site has no leader that this node can reach";

    public const long CatalogueGroupId = 1;

    private const int MaxNodes = 7;

    /// <summary>Retrying is safe, because membership changes are idempotent.</summary>
    internal static readonly Refusal LeaderChangedRefusal = new("the Raft leader that manages membership has changed", IsRetryable: true);

    /// <summary>
    /// The value of <c>GroupMembers.Metadata</c> when this node has inferred a group's members from the catalogue, because the group's own
    /// log does not record them yet.
    /// </summary>
    private static readonly byte[] InferredMembersMarker = [0];

    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(10);

    private readonly GroupContext _context;
    private readonly SiteNetwork? _network;
    private readonly Func<Guid> _getStoreId;
    private readonly GroupSet _groups;
    private readonly TaskCompletionSource _decommissioned = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <param name="network">The connections to the other nodes, or null if this node runs without a Raft network.</param>
    internal SiteMembership(GroupContext context, SiteNetwork? network, Func<Guid> getStoreId, GroupSet groups)
    {
        _getStoreId = getStoreId;
        _context = context;
        _network = network;
        _groups = groups;
    }

    public Func<long?> GetLastGroupId { get; set; } = static () => null;

    public bool IsRemoved => Decommissioned.IsCompleted || (CommittedNodes is { } list && list.Find(_context.NodeId) is null);

    public Task Decommissioned => _decommissioned.Task;

    public ImmutableArray<MemberNode> Nodes
    {
        get
        {
            NodeList? list = CommittedNodes;
            Membership[] groups = [.. _groups.Running.Select(group => GetMembership(group.Log.CommittedMembers))];
            IEnumerable<long> listedIds = list?.Nodes.Select(static node => (long)node.Id) ?? [];
            long[] removedIds = Decommissioned.IsCompleted ? [_context.NodeId] : [];
            return [.. _context.Members.Ids.Union(listedIds).Except(removedIds).Order().Select(id => Describe(id, list, groups))];
        }
    }

    internal SemaphoreSlim ChangeLock { get; } = new(1);

    internal TableGroup? Catalogue => _groups.Find(CatalogueGroupId);

    internal NodeList? CommittedNodes => NodeList.Decode(Catalogue?.Log.CommittedMembers);

    public async Task<string?> AddAsync(int id, string address, CancellationToken cancellationToken)
    {
        string? error = await SubmitChangeAsync(new NodeChangeRequest(id, address), cancellationToken).ConfigureAwait(false);
        // Try to catch up with the leader, so that the Nodes property shows the change on return. Skip this if our own address changed,
        // because the leader no longer sends entries to the old address.
        if (error is null && id != _context.NodeId && CommittedNodes?.Find(id)?.Address != address && Catalogue is { } catalogue)
            await catalogue.ReadBarrierAsync(cancellationToken).ConfigureAwait(false);
        return error;
    }

    public Task<string?> RemoveAsync(int id, CancellationToken cancellationToken) =>
        SubmitChangeAsync(new NodeChangeRequest(id, ""), cancellationToken);

    public async Task<string?> CheckChangeAsync(int id, string address, CancellationToken cancellationToken)
    {
        if (Catalogue is { } catalogue && (await catalogue.ReadBarrierAsync(cancellationToken).ConfigureAwait(false)).Succeeded)
            return (CheckSupported() ?? Plan(catalogue, new NodeChangeRequest(id, address)).Refusal)?.Reason;
        return NoLeaderReason;
    }

    /// <summary>Handles a request to add or remove a node, which another node has forwarded.</summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    internal async Task<ReadOnlyMemory<byte>> HandleAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        NodeChangeRequest change = NodeChangeRequest.Decode(request);
        if (Catalogue is not { } catalogue || !catalogue.IsLeader())
            return PeerMessageCodec.EncodeOutcome(GroupFailure.NoLeader, "this node is not the Raft leader that manages membership", []);
        Refusal? refusal = await ChangeAsync(catalogue, change, cancellationToken).ConfigureAwait(false);
        GroupFailure failure = refusal switch
        {
            null => GroupFailure.None,
            { IsRetryable: true } => GroupFailure.NoLeader,
            _ => GroupFailure.Cancelled,
        };
        return PeerMessageCodec.EncodeOutcome(failure, refusal?.Reason, []);
    }

    private async Task<string?> SubmitChangeAsync(NodeChangeRequest change, CancellationToken cancellationToken)
    {
        long startedAt = _context.Time.GetTimestamp();
        string reason = NoLeaderReason;
        while (_context.Time.GetElapsedTime(startedAt) < _context.Options.LeaderWaitTimeout)
        {
            if (Catalogue is { } catalogue && catalogue.IsLeader())
            {
                Refusal? refusal = await ChangeAsync(catalogue, change, cancellationToken).ConfigureAwait(false);
                if (refusal is not { IsRetryable: true })
                    return refusal?.Reason;
                reason = refusal.Reason;
            }
            else if (Catalogue?.LeaderNodeId is { } leader and not 0 && _context.Members.GetPeer(leader) is { } peer)
            {
                try
                {
                    ReadOnlyMemory<byte> reply = await peer.CallAsync(0, PeerMethod.ChangeNodes, change.Encode(), cancellationToken)
                        .ConfigureAwait(false);
                    (GroupFailure failure, string? error, _) = PeerMessageCodec.DecodeOutcome(reply);
                    if (failure != GroupFailure.NoLeader)
                        return error;
                    reason = error ?? reason;
                }
                catch (Exception e) when (e is IOException or InvalidDataException)
                {
                    // Changes are idempotent, so try again.
                    reason = e.Message;
                }
            }

            await Task.Delay(PollInterval, _context.Time, cancellationToken).ConfigureAwait(false);
        }

        // The outcome is unknown, because an earlier attempt might still commit. Returning a refusal would wrongly tell the caller that
        // nothing changed.
        throw new TimeoutException(reason);
    }

    private Refusal? CheckSupported()
    {
        if (_network is null)
            return new Refusal("this node runs without a Raft network, so nodes cannot be added or removed");
        if (_context.Options.Engine.CanChangeMembers)
            return null;
        return new Refusal($"raft.engine {_context.Options.Engine} does not support adding or removing nodes");
    }

    private (NodeList Next, Refusal? Refusal) Plan(TableGroup catalogue, NodeChangeRequest change)
    {
        NodeList list = NodeList.Decode(catalogue.Log.LatestMembers) ?? CreateInitialList();
        return change.Address.Length > 0 ? Add(list, change.NodeId, change.Address) : Remove(list, change.NodeId);
    }

    private (NodeList Next, Refusal? Refusal) Add(NodeList list, int id, string address)
    {
        if (list.Find(id) is { } node)
            return (list with { Nodes = list.Nodes.Replace(node, node with { Address = address }) }, null);
        if (list.RemovedIds.Contains(id))
            return (list, new Refusal(
                $"node {id} was removed, and ids cannot be reused: use a new id, such as {FindUnusedId(list)}"));
        if (list.Nodes.Length == MaxNodes)
            return (list, new Refusal($"a site has at most {MaxNodes} nodes"));
        return (list with { Nodes = [.. list.Nodes, new ListedNode(id, address, null)] }, CheckPendingChange(list));
    }

    private (NodeList Next, Refusal? Refusal) Remove(NodeList list, int id)
    {
        if (list.Find(id) is not { } node)
        {
            if (list.RemovedIds.Contains(id))
                return (list, null);
            string ids = string.Join(", ", list.Nodes.Select(static node => node.Id));
            return (list, new Refusal($"node {id} is not a node of this site; its nodes are {ids}"));
        }

        NodeList next = list with { Nodes = list.Nodes.Remove(node), RemovedIds = list.RemovedIds.With(id) };
        // A node that has never connected can be removed at any time.
        if (node.StoreId is null)
            return (next, null);
        if (next.Nodes.IsEmpty)
            return (next, new Refusal($"node {id} is the only node of the site"));
        return (next, CheckPendingChange(list, exceptId: id) ?? CheckQuorum(next));
    }

    internal void OnLocalNodeRemoved(long fromNode)
    {
        _decommissioned.TrySetResult();
        _context.FailStop.Trigger(
            $"This node was removed from its site, according to node {fromNode}. The other nodes have all data: "
                + "this node's data directory can be deleted.");
    }

    /// <summary>Returns the initial members of a group that has no log on this node yet. Null means the site's original nodes.</summary>
    internal GroupMembers? GetInitialMembers(long groupId)
    {
        if (Catalogue?.Log.CommittedMembers is not { } members || NodeList.Decode(members) is not { } list)
            return null;
        return new GroupMembers(groupId > list.LastGroupIdAtVoterChange ? members.Membership : default, InferredMembersMarker);
    }

    /// <summary>
    /// Whether this node can start a group empty instead of fetching it. The node must be one of the group's initial voters. It must also
    /// still have the disk with which it joined the site, so that it cannot have lost a vote or an entry.
    /// </summary>
    internal bool CanStartEmpty(long groupId) =>
        CommittedNodes?.Find(_context.NodeId)?.StoreId == _getStoreId() && GetInitialMembers(groupId) is { } initial
            && initial.Membership.Voters.Contains((int)_context.NodeId);

    /// <summary>
    /// Returns the membership to send to a node that has fetched the group's snapshot. Returns null if the site's nodes have never changed.
    /// </summary>
    internal GroupMembers? GetSnapshotMembers(TableGroup group) =>
        group.Log.CommittedMembers ?? (CommittedNodes is null ? null : new GroupMembers(_context.Members.InitialMembership, default));

    internal Membership GetMembership(GroupMembers? members) => members?.Membership ?? _context.Members.InitialMembership;

    private MemberNode Describe(long id, NodeList? list, Membership[] groups)
    {
        int voterGroupCount = groups.Count(group => group.Voters.Contains((int)id));
        ListedNode? node = list?.Find(id);
        MemberState state = MemberState.Member;
        if (list is not null && node is null)
            state = MemberState.Leaving;
        else if (voterGroupCount < groups.Length)
            state = MemberState.Joining;
        bool isConnected = _context.Members.GetPeer(id) is not { } peer || peer.IsConnected;
        return new MemberNode(
            id, node?.Address ?? _network?.Addresses.GetValueOrDefault(id) ?? "", state, voterGroupCount, groups.Length, isConnected);
    }

    private async Task<Refusal?> ChangeAsync(TableGroup catalogue, NodeChangeRequest change, CancellationToken cancellationToken)
    {
        if (CheckSupported() is { } unsupported)
            return unsupported;
        using SemaphoreScope held = await ChangeLock.EnterAsync(cancellationToken).ConfigureAwait(false);
        (NodeList next, Refusal? refusal) = Plan(catalogue, change);
        if (refusal is not null)
            return refusal;
        try
        {
            await _network!.ListenAsync(cancellationToken).ConfigureAwait(false);
        }
        catch (IOException e)
        {
            return new Refusal(e.Message);
        }

        return await CommitNodesAsync(catalogue, next, cancellationToken).ConfigureAwait(false);
    }

    /// <returns>Null if the list was committed; otherwise the reason for the failure.</returns>
    internal async Task<Refusal?> CommitNodesAsync(TableGroup catalogue, NodeList list, CancellationToken cancellationToken)
    {
        GroupMembers next = new(GetMembership(catalogue.Log.LatestMembers), list.Encode());
        long term = catalogue.Term;
        if (await catalogue.Consensus.ChangeMembersAsync(next, cancellationToken).ConfigureAwait(false) is { } error)
            return new Refusal(error, IsRetryable: true);
        // Update the connections without waiting for the commit. The quorum may depend on a node whose new address is in this entry.
        _context.OnCommitOrMemberChange(CatalogueGroupId);
        while (!catalogue.Log.CommittedMembers?.Metadata.Span.SequenceEqual(next.Metadata.Span) ?? true)
        {
            // Stop waiting after a leader change, because the new leader can overwrite the entry.
            if (!catalogue.IsLeader() || catalogue.Term != term)
                return LeaderChangedRefusal;
            await Task.Delay(PollInterval, _context.Time, cancellationToken).ConfigureAwait(false);
        }

        return null;
    }

    /// <summary>Ignores nodes that were added to the configuration later.</summary>
    private NodeList CreateInitialList() => new(
        [.. _network!.Addresses.Where(node => _context.Members.InitialMembership.Voters.Contains((int)node.Key))
            .OrderBy(static node => node.Key).Select(static node => new ListedNode((int)node.Key, node.Value, Guid.Empty))],
        NodeSet.Empty,
        0);

    private static int FindUnusedId(NodeList list) =>
        Enumerable.Range(1, NodeSet.MaxNodeId).FirstOrDefault(id => !list.RemovedIds.Contains(id) && !list.Ids.Contains(id));

    private Refusal? CheckPendingChange(NodeList list, int exceptId = 0)
    {
        if (list.Nodes.FirstOrDefault(node => node.StoreId is null && node.Id != exceptId) is { } newNode)
            return new Refusal($"node {newNode.Id} has not joined yet: start it, or remove it");
        foreach (TableGroup group in _groups.Running)
        {
            Membership members = GetMembership(group.Log.CommittedMembers);
            if (members.Voters.Without(exceptId) != list.Ids.Without(exceptId)
                || (CommittedNodes is not null && !IsInLog(group.Log.CommittedMembers)))
                return new Refusal(
                    "the last change of the site's nodes is not complete: "
                    + $"table '{group.Spec.Name}' still has the voting members {members.Voters}",
                    IsRetryable: true);
        }

        return null;
    }

    private Refusal? CheckQuorum(NodeList next)
    {
        int connectedCount = next.Nodes.Count(node => IsConnected(node.Id));
        if (connectedCount >= SiteBootstrap.Majority(next.Nodes.Length))
            return null;
        return new Refusal(
            $"only {connectedCount} of the remaining {next.Nodes.Length} nodes can be reached, which is not a majority: "
                + $"{string.Join("; ", _network!.UnreachableNodeDescriptions)}");
    }

    /// <summary>Whether a group's membership is recorded in its own log. False if this node only inferred it from the catalogue.</summary>
    internal static bool IsInLog(GroupMembers? members) =>
        members is not null && !members.Metadata.Span.SequenceEqual(InferredMembersMarker);

    internal bool IsConnected(int id) => _context.Members.GetPeer(id) is not { } peer || peer.IsConnected;

    internal sealed record Refusal(string Reason, bool IsRetryable = false);
}
