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

    /// <param name="ids">Of all nodes.</param>
    /// <param name="peers">Another node by its id.</param>
    public SiteMembers(long self, IEnumerable<long> ids, Func<long, IPeer> peers)
    {
        _self = self;
        _peers = peers;
        _known = new Known([.. ids.Order()]);
        if (!Ids.Contains(self))
            throw new ArgumentException($"Node {self} is not in its own list of members.", nameof(ids));
        Founding = new Membership(NodeSet.Of(Ids.Select(static id => (int)id)));
    }

    /// <summary>Nodes have joined or left.</summary>
    public event Action? Changed;

    /// <summary>In ascending order.</summary>
    public ImmutableArray<long> Ids => _known.Ids;

    /// <summary>There are no others.</summary>
    public bool IsAlone => Ids.Length == 1;

    /// <summary>The members of every group whose log does not say who they are: the nodes that the site was founded with.</summary>
    public Membership Founding { get; init; }

    public IEnumerable<IPeer> Others => Ids.Select(Peer).OfType<IPeer>();

    public static SiteMembers Alone(long self) =>
        new(self, [self], id => throw new InvalidOperationException($"Node {id} does not exist."));

    /// <summary>Null: this node.</summary>
    public IPeer? Peer(long id) => id == _self ? null : _peers(id);

    /// <summary>
    /// Whether this node stands for election earlier than the others in that group, so that leaders are spread over the nodes.
    /// </summary>
    public bool IsPreferredLeader(long groupId) => Ids is var ids && ids[(int)(groupId % ids.Length)] == _self;

    /// <summary>Sets all nodes. Call from one thread at a time.</summary>
    /// <param name="ids">This one's is added.</param>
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
