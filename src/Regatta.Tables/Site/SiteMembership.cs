using System.Collections.Immutable;
using Regatta.Raft.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Groups;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>Adds and removes the nodes of a running site. Thread-safe.</summary>
/// <remarks>
/// An operator's change first updates the list of nodes, which is stored in the catalogue's Raft log. Each group's leader then changes the
/// group's members to match, one voter at a time. A new node is a learner until it has caught up. The catalogue's own group changes last,
/// because new tables start with its members. See docs/design/decisions/0028.
/// </remarks>
public sealed class SiteMembership : ISiteMembership
{
    /// <summary>The Raft group of the catalogue.</summary>
    public const long CatalogueGroup = 1;

    private const int MostNodes = 7;

    /// <summary>
    /// The error for a membership change that a leader change interrupted. Retrying is safe, because membership changes are idempotent.
    /// </summary>
    internal static readonly Refusal LeaderChanged = new("the Raft leader that manages membership has changed", MayPass: true);

    /// <summary>
    /// The value of <c>GroupMembers.Note</c> when this node has inferred a group's members from the catalogue, because the group's own log
    /// does not record them yet.
    /// </summary>
    private static readonly byte[] Assumed = [0];

    private static readonly TimeSpan LookAgain = TimeSpan.FromMilliseconds(10);

    private readonly GroupContext _context;
    private readonly SiteNetwork? _network;
    private readonly Func<Guid> _store;
    private readonly GroupSet _groups;
    private readonly TaskCompletionSource _dismissed = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <param name="network">The connections to the other nodes, or null if this node runs without a Raft network.</param>
    /// <param name="store">Returns the id of this node's data directory.</param>
    /// <param name="groups">The groups that run on this node.</param>
    internal SiteMembership(GroupContext context, SiteNetwork? network, Func<Guid> store, GroupSet groups)
    {
        _store = store;
        _context = context;
        _network = network;
        _groups = groups;
    }

    public Func<long?> LastGroup { get; set; } = static () => null;

    public bool IsRemoved => Dismissed.IsCompleted || (Committed is { } list && list.Find(_context.NodeId) is null);

    public Task Dismissed => _dismissed.Task;

    public ImmutableArray<MemberNode> Nodes
    {
        get
        {
            NodeList? list = Committed;
            Membership[] groups = [.. _groups.Running.Select(group => MembershipOf(group.Entries.Members))];
            IEnumerable<long> listed = list?.Nodes.Select(static node => (long)node.Id) ?? [];
            long[] left = Dismissed.IsCompleted ? [_context.NodeId] : [];
            return [.. _context.Members.Ids.Union(listed).Except(left).Order().Select(id => Describe(id, list, groups))];
        }
    }

    /// <summary>The lock that serializes changes to the site's list of nodes.</summary>
    internal SemaphoreSlim Turn { get; } = new(1);

    internal TableGroup? Catalogue => _groups.Find(CatalogueGroup);

    internal NodeList? Committed => NodeList.Of(Catalogue?.Entries.Members);

    public async Task<string?> AddAsync(int id, string address, CancellationToken cancellationToken)
    {
        string? whyNot = await AskLeaderAsync(new NodeChange(id, address), cancellationToken).ConfigureAwait(false);
        // Try to catch up with the leader, so that the Nodes property shows the change on return. Skip this if our own address changed,
        // because the leader no longer sends entries to the old address.
        if (whyNot is null && id != _context.NodeId && Committed?.Find(id)?.Address != address && Catalogue is { } catalogue)
            await catalogue.ReadBarrierAsync(cancellationToken).ConfigureAwait(false);
        return whyNot;
    }

    public Task<string?> RemoveAsync(int id, CancellationToken cancellationToken) =>
        AskLeaderAsync(new NodeChange(id, ""), cancellationToken);

    /// <summary>Handles a request to add or remove a node, which another node has forwarded.</summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    internal async Task<ReadOnlyMemory<byte>> HandleAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        NodeChange change = NodeChange.Decode(request);
        if (Catalogue is not { } catalogue || !catalogue.Leads())
            return PeerMessages.EncodeOutcome(GroupFailure.NoLeader, "this node is not the Raft leader that manages membership", []);
        Refusal? refusal = await ChangeAsync(catalogue, change, cancellationToken).ConfigureAwait(false);
        return PeerMessages.EncodeOutcome(
            refusal is null ? GroupFailure.None : refusal.MayPass ? GroupFailure.NoLeader : GroupFailure.Cancelled, refusal?.Reason, []);
    }

    private async Task<string?> AskLeaderAsync(NodeChange change, CancellationToken cancellationToken)
    {
        long began = _context.Time.GetTimestamp();
        string reason = "the site has no leader that this node can reach";
        while (_context.Time.GetElapsedTime(began) < _context.Options.LeaderTimeout)
        {
            if (Catalogue is { } catalogue && catalogue.Leads())
            {
                Refusal? refusal = await ChangeAsync(catalogue, change, cancellationToken).ConfigureAwait(false);
                if (refusal is not { MayPass: true })
                    return refusal?.Reason;
                reason = refusal.Reason;
            }
            else if (Catalogue?.LeaderNodeId is { } leader and not 0 && _context.Members.Peer(leader) is { } peer)
            {
                try
                {
                    ReadOnlyMemory<byte> reply = await peer.CallAsync(0, PeerMethod.ChangeNodes, change.Encode(), cancellationToken)
                        .ConfigureAwait(false);
                    (GroupFailure failure, string? whyNot, _) = PeerMessages.DecodeOutcome(reply);
                    if (failure != GroupFailure.NoLeader)
                        return whyNot;
                    reason = whyNot ?? reason;
                }
                catch (Exception e) when (e is IOException or InvalidDataException)
                {
                    // Changes are idempotent, so try again.
                    reason = e.Message;
                }
            }

            await Task.Delay(LookAgain, _context.Time, cancellationToken).ConfigureAwait(false);
        }

        // The outcome is unknown, because an earlier attempt might still commit. Returning a refusal would wrongly tell the caller that
        // nothing changed.
        throw new TimeoutException(reason);
    }

    private Task<Refusal?> ChangeAsync(TableGroup catalogue, NodeChange change, CancellationToken cancellationToken) =>
        ChangeAsync(catalogue, list => change.Address.Length > 0 ? Add(list, change.Id, change.Address) : Remove(list, change.Id),
            cancellationToken);

    private (NodeList Next, Refusal? Refusal) Add(NodeList list, int id, string address)
    {
        if (list.Find(id) is { } known)
            return (list with { Nodes = list.Nodes.Replace(known, known with { Address = address }) }, null);
        if (list.Former.Contains(id))
            return (list, new Refusal(
                $"node {id} was removed, and ids cannot be reused: use a new id, such as {Free(list)}"));
        if (list.Nodes.Length == MostNodes)
            return (list, new Refusal($"a site has at most {MostNodes} nodes"));
        return (list with { Nodes = [.. list.Nodes, new ListedNode(id, address, null)] }, Unfinished(list));
    }

    private (NodeList Next, Refusal? Refusal) Remove(NodeList list, int id)
    {
        if (list.Find(id) is not { } node)
            return (list, list.Former.Contains(id)
                ? null
                : new Refusal(
                    $"node {id} is not a node of this site; its nodes are {string.Join(", ", list.Nodes.Select(static node => node.Id))}"));
        NodeList next = list with { Nodes = list.Nodes.Remove(node), Former = list.Former.With(id) };
        // A node that has never connected can be removed at any time.
        return (next, node.Store is null ? null
            : next.Nodes.IsEmpty ? new Refusal($"node {id} is the only node of the site")
            : Unfinished(list, except: id) ?? Minority(next));
    }

    /// <summary>Stops this node. Called when a peer reports that this node has been removed from all groups.</summary>
    internal void Leave(long toldBy)
    {
        _dismissed.TrySetResult();
        _context.FailStop.Trigger(
            $"This node was removed from its site, according to node {toldBy}. The other nodes have all data: "
                + "this node's data directory can be deleted.");
    }

    /// <summary>Returns the initial members of a group that has no log on this node yet. Null means the site's original nodes.</summary>
    internal GroupMembers? FirstOf(long groupId)
    {
        if (Catalogue?.Entries.Members is not { } members || NodeList.Of(members) is not { } list)
            return null;
        return new GroupMembers(groupId > list.LastGroup ? members.Membership : default, Assumed);
    }

    /// <summary>
    /// Whether this node can start a group empty instead of fetching it. The node must be one of the group's initial voters. It must also
    /// still have the disk with which it joined the site, so that it cannot have lost a vote or an entry.
    /// </summary>
    internal bool Begins(long groupId) =>
        Committed?.Find(_context.NodeId)?.Store == _store() && FirstOf(groupId) is { } first
            && first.Membership.Voters.Contains((int)_context.NodeId);

    /// <summary>
    /// Returns the membership to send to a node that has fetched the group's snapshot. Returns null if the site's nodes have never changed.
    /// </summary>
    internal GroupMembers? MembersFor(TableGroup group) =>
        group.Entries.Members ?? (Committed is null ? null : new GroupMembers(_context.Members.Founding, default));

    internal Membership MembershipOf(GroupMembers? members) => members?.Membership ?? _context.Members.Founding;

    private MemberNode Describe(long id, NodeList? list, Membership[] groups)
    {
        int joined = groups.Count(group => group.Voters.Contains((int)id));
        ListedNode? listed = list?.Find(id);
        MemberState state =
            list is not null && listed is null ? MemberState.Leaving : joined < groups.Length ? MemberState.Joining : MemberState.Member;
        bool isConnected = _context.Members.Peer(id) is not { } peer || peer.IsConnected;
        return new MemberNode(
            id, listed?.Address ?? _network?.Addresses.GetValueOrDefault(id) ?? "", state, joined, groups.Length, isConnected);
    }

    private async Task<Refusal?> ChangeAsync(
        TableGroup catalogue, Func<NodeList, (NodeList Next, Refusal? Refusal)> change, CancellationToken cancellationToken)
    {
        if (_network is null)
            return new Refusal("this node runs without a Raft network, so nodes cannot be added or removed");
        if (!_context.Options.Engine.ChangesMembers)
            return new Refusal($"raft.engine {_context.Options.Engine} does not support adding or removing nodes");
        await Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            NodeList list = NodeList.Of(catalogue.Entries.NewestMembers) ?? Founded();
            (NodeList next, Refusal? refusal) = change(list);
            if (refusal is not null)
                return refusal;
            try
            {
                await _network.ListenAsync(cancellationToken).ConfigureAwait(false);
            }
            catch (IOException e)
            {
                return new Refusal(e.Message);
            }

            return await WriteAsync(catalogue, next, cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            Turn.Release();
        }
    }

    /// <summary>Proposes a new node list to the catalogue's Raft group, and waits until it is committed.</summary>
    /// <returns>Null if the list was committed; otherwise the reason for the failure.</returns>
    internal async Task<Refusal?> WriteAsync(TableGroup catalogue, NodeList list, CancellationToken cancellationToken)
    {
        GroupMembers next = new(MembershipOf(catalogue.Entries.NewestMembers), list.Encode());
        long term = catalogue.Term;
        if (await catalogue.Consensus.ChangeMembersAsync(next, cancellationToken).ConfigureAwait(false) is { } whyNot)
            return new Refusal(whyNot, MayPass: true);
        // Update the connections without waiting for the commit. The quorum may depend on a node whose new address is in this entry.
        _context.Changed(CatalogueGroup);
        while (!catalogue.Entries.Members?.Note.Span.SequenceEqual(next.Note.Span) ?? true)
        {
            // Stop waiting after a leader change, because the new leader can overwrite the entry.
            if (!catalogue.Leads() || catalogue.Term != term)
                return LeaderChanged;
            await Task.Delay(LookAgain, _context.Time, cancellationToken).ConfigureAwait(false);
        }

        return null;
    }

    /// <summary>
    /// Builds the site's initial node list from its founding nodes. Ignores nodes that were added to the configuration later.
    /// </summary>
    private NodeList Founded() => new(
        [.. _network!.Addresses.Where(node => _context.Members.Founding.Voters.Contains((int)node.Key)).OrderBy(static node => node.Key)
            .Select(static node => new ListedNode((int)node.Key, node.Value, Guid.Empty))],
        NodeSet.Empty,
        0);

    private static int Free(NodeList list) =>
        Enumerable.Range(1, NodeSet.MaxNodeId).FirstOrDefault(id => !list.Former.Contains(id) && !list.Ids.Contains(id));

    /// <summary>Returns a refusal if the previous change of the site's nodes is still in progress, otherwise null.</summary>
    /// <param name="except">The id of a node to ignore in this check, or 0.</param>
    private Refusal? Unfinished(NodeList list, int except = 0)
    {
        if (list.Nodes.FirstOrDefault(node => node.Store is null && node.Id != except) is { } awaited)
            return new Refusal($"node {awaited.Id} has not joined yet: start it, or remove it");
        foreach (TableGroup group in _groups.Running)
        {
            Membership members = MembershipOf(group.Entries.Members);
            if (members.Voters.Without(except) != list.Ids.Without(except) || (Committed is not null && !IsInLog(group.Entries.Members)))
                return new Refusal(
                    "the last change of the site's nodes is not complete: "
                    + $"table '{group.Spec.Name}' still has the voting members {members.Voters}",
                    MayPass: true);
        }

        return null;
    }

    /// <summary>Returns a refusal unless a majority of the nodes in the new list is reachable now.</summary>
    private Refusal? Minority(NodeList next)
    {
        int connected = next.Nodes.Count(node => IsConnected(node.Id));
        return connected >= SiteBootstrap.Majority(next.Nodes.Length) ? null
            : new Refusal(
                $"only {connected} of the remaining {next.Nodes.Length} nodes can be reached, which is not a majority: "
                    + $"{string.Join("; ", _network!.Unreachable)}");
    }

    /// <summary>Whether a group's membership is recorded in its own log. False if this node only inferred it from the catalogue.</summary>
    internal static bool IsInLog(GroupMembers? members) => members is not null && !members.Note.Span.SequenceEqual(Assumed);

    internal bool IsConnected(int id) => _context.Members.Peer(id) is not { } peer || peer.IsConnected;

    /// <summary>The reason why a change of the site's nodes was refused.</summary>
    /// <param name="MayPass">True if the cause may be temporary, so that a retry may succeed.</param>
    internal sealed record Refusal(string Reason, bool MayPass = false);
}
