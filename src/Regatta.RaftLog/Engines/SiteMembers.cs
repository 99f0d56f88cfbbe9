using System.Collections.Immutable;
using Regatta.Raft.Core;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>The nodes of the site, this one included. Thread-safe.</summary>
internal sealed class SiteMembers
{
    private readonly long _self;
    private readonly Func<long, IPeer> _peers;
    private volatile Known _known;

    /// <param name="ids">The ids of all nodes, including this one.</param>
    /// <param name="peers">Returns the connection to the node with the given id.</param>
    public SiteMembers(long self, IEnumerable<long> ids, Func<long, IPeer> peers)
    {
        _self = self;
        _peers = peers;
        _known = new Known([.. ids.Order()]);
        if (!Ids.Contains(self))
            throw new ArgumentException($"Node {self} is not in its own list of members.", nameof(ids));
        Founding = new Membership(NodeSet.Of(Ids.Select(static id => (int)id)));
    }

    /// <summary>Raised after nodes have joined or left the site.</summary>
    public event Action? Changed;

    /// <summary>The ids of all nodes, in ascending order.</summary>
    public ImmutableArray<long> Ids => _known.Ids;

    /// <summary>Whether this node is the only one in the site.</summary>
    public bool IsAlone => Ids.Length == 1;

    /// <summary>
    /// The nodes that the site was created with. A Raft group uses them as its members unless its log records another membership.
    /// </summary>
    public Membership Founding { get; init; }

    public IEnumerable<IPeer> Others => Ids.Select(Peer).OfType<IPeer>();

    public static SiteMembers Alone(long self) =>
        new(self, [self], id => throw new InvalidOperationException($"Node {id} does not exist."));

    /// <summary>Returns the connection to the given node, or null if the id is this node's own.</summary>
    public IPeer? Peer(long id) => id == _self ? null : _peers(id);

    /// <summary>
    /// Whether this node should start elections for the given group before the others do. Spreads the groups' leaders over the nodes.
    /// </summary>
    public bool IsPreferredLeader(long groupId) => Ids is var ids && ids[(int)(groupId % ids.Length)] == _self;

    /// <summary>Replaces the set of nodes. Call from one thread at a time.</summary>
    /// <param name="ids">The new node ids. This node's id is added if it is missing.</param>
    public void Set(IEnumerable<long> ids)
    {
        ImmutableArray<long> next = [.. ids.Append(_self).Distinct().Order()];
        if (next.SequenceEqual(Ids))
            return;
        _known = new Known(next);
        Changed?.Invoke();
    }

    /// <summary>Wraps the node ids in a reference, so that they can be replaced atomically.</summary>
    private sealed record Known(ImmutableArray<long> Ids);
}
