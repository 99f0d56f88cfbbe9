using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>The nodes of the site, this one included. Thread-safe.</summary>
internal sealed class SiteMembers
{
    private readonly long _localId;
    private readonly Func<long, IPeer> _getPeer;
    private volatile IdList _current;

    public SiteMembers(long localId, IEnumerable<long> ids, Func<long, IPeer> getPeer)
    {
        _localId = localId;
        _getPeer = getPeer;
        _current = new IdList([.. ids.Order()]);
        if (!Ids.Contains(localId))
            throw new ArgumentException($"Node {localId} is not in its own list of members.", nameof(ids));
        InitialMembership = new Membership(NodeSet.Of(Ids.Select(static id => (int)id)));
    }

    public event Action? Changed;

    /// <summary>The ids of all nodes, in ascending order.</summary>
    public ImmutableArray<long> Ids => _current.Ids;

    public bool IsSingleNode => Ids.Length == 1;

    /// <summary>
    /// The nodes that the site was created with. A Raft group uses them as its members unless its log records another membership.
    /// </summary>
    public Membership InitialMembership { get; init; }

    /// <summary>
    /// Whether this node may count the given peer's vote. For an engine whose votes are replies to its own calls, and so are not held back
    /// with the peer's messages while this node's disk may have gone back.
    /// </summary>
    public Func<long, bool> MayAskForVote { get; init; } = static _ => true;

    public IEnumerable<IPeer> Peers => Ids.Select(GetPeer).OfType<IPeer>();

    public static SiteMembers SingleNode(long localId) =>
        new(localId, [localId], id => throw new InvalidOperationException($"Node {id} does not exist."));

    /// <summary>Returns the connection to the given node, or null if the id is this node's own.</summary>
    public IPeer? GetPeer(long id) => id == _localId ? null : _getPeer(id);

    /// <summary>
    /// Whether this node should start elections for the given group before the others do. Spreads the groups' leaders over the nodes.
    /// </summary>
    public bool IsPreferredLeader(long groupId) => PreferredLeader.Of(groupId, Ids) == _localId;

    /// <summary>Call from one thread at a time.</summary>
    /// <param name="ids">The new node ids. This node's id is added if it is missing.</param>
    public void Set(IEnumerable<long> ids)
    {
        ImmutableArray<long> next = [.. ids.Append(_localId).Distinct().Order()];
        if (next.SequenceEqual(Ids))
            return;
        _current = new IdList(next);
        Changed?.Invoke();
    }

    /// <summary>Wraps the node ids in a reference, so that they can be replaced atomically.</summary>
    private sealed record IdList(ImmutableArray<long> Ids);
}
