using System.Collections.Immutable;
using Regatta.Raft.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Groups;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// Adds and removes the nodes of a running site. An operator changes the list of nodes in the Raft log of the catalogue (the system table
/// that lists all tables). Each group's leader then changes its members to match, one voter at a time: a new node is a learner until it has
/// caught up. The catalogue's group comes last, because new tables start with its members. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0028.</remarks>
public sealed class SiteMembership : ISiteMembership
{
    /// <summary>The Raft group of the catalogue.</summary>
    public const long CatalogueGroup = 1;

    private const int MostNodes = 7;

    /// <summary>A temporary refusal: changes are idempotent, so the caller tries again.</summary>
    internal static readonly Refusal LeaderChanged = new("the leader of the catalogue's group has changed", MayPass: true);

    /// <summary>Note of members that a node assumes for a new group: no entry of its log has them yet.</summary>
    private static readonly byte[] Assumed = [0];

    private static readonly TimeSpan LookAgain = TimeSpan.FromMilliseconds(10);

    private readonly GroupContext _context;
    private readonly SiteNetwork? _network;
    private readonly Func<Guid> _store;
    private readonly GroupSet _groups;
    private readonly TaskCompletionSource _dismissed = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <param name="network">Null: the node cannot have others.</param>
    /// <param name="store">The id of this node's disk.</param>
    /// <param name="groups">Those that run on this node.</param>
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

    /// <summary>Held while the list of nodes is changed.</summary>
    internal SemaphoreSlim Turn { get; } = new(1);

    internal TableGroup? Catalogue => _groups.Find(CatalogueGroup);

    internal NodeList? Committed => NodeList.Of(Catalogue?.Entries.Members);

    public async Task<string?> AddAsync(int id, string address, CancellationToken cancellationToken)
    {
        string? whyNot = await AskLeaderAsync(new NodeChange(id, address), cancellationToken).ConfigureAwait(false);
        // So that Nodes shows the change, which is made whether or not this succeeds. A node that moves gets no entries at its old address.
        if (whyNot is null && id != _context.NodeId && Committed?.Find(id)?.Address != address && Catalogue is { } catalogue)
            await catalogue.ReadBarrierAsync(cancellationToken).ConfigureAwait(false);
        return whyNot;
    }

    public Task<string?> RemoveAsync(int id, CancellationToken cancellationToken) =>
        AskLeaderAsync(new NodeChange(id, ""), cancellationToken);

    /// <summary>Serves a change that another node asks for.</summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    internal async Task<ReadOnlyMemory<byte>> HandleAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        NodeChange change = NodeChange.Decode(request);
        if (Catalogue is not { } catalogue || !catalogue.Leads())
            return PeerMessages.EncodeOutcome(GroupFailure.NoLeader, "this node does not lead the catalogue's group", []);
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

        // Not a refusal: the entry of an earlier attempt may still be committed.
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

    /// <summary>Another node says that no group needs this one any more.</summary>
    internal void Leave(long toldBy)
    {
        _dismissed.TrySetResult();
        _context.FailStop.Trigger(
            $"This node was removed from its site, according to node {toldBy}. The other nodes have all data: "
                + "this node's data directory can be deleted.");
    }

    /// <summary>The members with which a group begins that has no log on this node; null: those that the site was founded with.</summary>
    internal GroupMembers? FirstOf(long groupId)
    {
        if (Catalogue?.Entries.Members is not { } members || NodeList.Of(members) is not { } list)
            return null;
        return new GroupMembers(groupId > list.LastGroup ? members.Membership : default, Assumed);
    }

    /// <summary>
    /// Whether a new group needs the vote of this node, although it is still fetching the tables of the site that it has joined. Its disk
    /// has promised nothing to a group of which it has no log.
    /// </summary>
    internal bool Begins(long groupId) =>
        Committed?.Find(_context.NodeId)?.Store == _store() && FirstOf(groupId) is { } first
            && first.Membership.Voters.Contains((int)_context.NodeId);

    /// <summary>
    /// The members of a group for a node that has fetched it; null: those that the site was founded with, whatever the reader believes.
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

    /// <summary>Completes when the list is committed.</summary>
    /// <returns>Null: it is. Otherwise why it was not written.</returns>
    internal async Task<Refusal?> WriteAsync(TableGroup catalogue, NodeList list, CancellationToken cancellationToken)
    {
        GroupMembers next = new(MembershipOf(catalogue.Entries.NewestMembers), list.Encode());
        long term = catalogue.Term;
        if (await catalogue.Consensus.ChangeMembersAsync(next, cancellationToken).ConfigureAwait(false) is { } whyNot)
            return new Refusal(whyNot, MayPass: true);
        // Update the connections now: committing the entry may need the address that it adds.
        _context.Changed(CatalogueGroup);
        while (!catalogue.Entries.Members?.Note.Span.SequenceEqual(next.Note.Span) ?? true)
        {
            // The entry may be lost.
            if (!catalogue.Leads() || catalogue.Term != term)
                return LeaderChanged;
            await Task.Delay(LookAgain, _context.Time, cancellationToken).ConfigureAwait(false);
        }

        return null;
    }

    /// <summary>
    /// The list before the first change: only the founding nodes, even if others have been added to the configuration since.
    /// </summary>
    private NodeList Founded() => new(
        [.. _network!.Addresses.Where(node => _context.Members.Founding.Voters.Contains((int)node.Key)).OrderBy(static node => node.Key)
            .Select(static node => new ListedNode((int)node.Key, node.Value, Guid.Empty))],
        NodeSet.Empty,
        0);

    private static int Free(NodeList list) =>
        Enumerable.Range(1, NodeSet.MaxNodeId).FirstOrDefault(id => !list.Former.Contains(id) && !list.Ids.Contains(id));

    /// <summary>Why no further node can be changed; null: the last change is complete.</summary>
    /// <param name="except">This node does not matter.</param>
    private Refusal? Unfinished(NodeList list, int except = 0)
    {
        if (list.Nodes.FirstOrDefault(node => node.Store is null && node.Id != except) is { } awaited)
            return new Refusal($"node {awaited.Id} has not joined yet: start it, or remove it");
        foreach (TableGroup group in _groups.Running)
        {
            Membership members = MembershipOf(group.Entries.Members);
            if (members.Voters.Without(except) != list.Ids.Without(except) || (Committed is not null && !IsInLog(group.Entries.Members)))
                return new Refusal(
                    $"the last change of the site's nodes is not complete: table '{group.Spec.Name}' has the nodes {members.Voters}",
                    MayPass: true);
        }

        return null;
    }

    /// <summary>Why these nodes could not form a majority now; null: they can.</summary>
    private Refusal? Minority(NodeList next)
    {
        int connected = next.Nodes.Count(node => IsConnected(node.Id));
        return connected >= SiteBootstrap.Majority(next.Nodes.Length) ? null
            : new Refusal(
                $"only {connected} of the remaining {next.Nodes.Length} nodes can be reached, which is not a majority: "
                    + $"{string.Join("; ", _network!.Unreachable)}");
    }

    /// <summary>False for members that this node only assumes.</summary>
    internal static bool IsInLog(GroupMembers? members) => members is not null && !members.Note.Span.SequenceEqual(Assumed);

    internal bool IsConnected(int id) => _context.Members.Peer(id) is not { } peer || peer.IsConnected;

    /// <summary>The reason why a change of the site's nodes was refused.</summary>
    /// <param name="MayPass">True if the cause may be temporary, so that a retry may succeed.</param>
    internal sealed record Refusal(string Reason, bool MayPass = false);
}
