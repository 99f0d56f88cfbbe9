using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Storage.DataDirectory;

/// <summary>Whether a node was set up for the leader site or a follower site; fixed at the first start of its data directory.</summary>
public enum NodeRole
{
    Leader = 1,

    Follower = 2,
}

public enum NodeState
{
    /// <summary>The node does not belong to a site yet.</summary>
    New = 1,

    /// <summary>
    /// The node has lost its disk and rejoined its site with an empty one. It has forgotten its votes and the entries that it acknowledged,
    /// so it takes part in a Raft group only after it has fetched that group's table.
    /// </summary>
    RecoveringLostDisk = 2,

    Member = 3,

    /// <summary>
    /// <c>regatta site recover</c> has begun to turn this node into a separate site. The node must not start until the command has
    /// completed, because its tables might have applied entries that its former site never committed.
    /// </summary>
    Detaching = 4,
}

/// <summary>
/// Identifies a data directory: the node and the site that it belongs to, and the node's membership state. Stored in <c>node.json</c>.
/// </summary>
/// <param name="NodeId">1 or more; unique within the site.</param>
/// <param name="HistoryId">
/// The history id: a random id, generated when the leader site is created, that all nodes of all sites share. Empty until the node has
/// joined a site.
/// </param>
/// <param name="StoreId">The store id: a random id of this data directory. A recreated directory gets a new one.</param>
/// <param name="Founders">Store ids of the nodes that founded the site; empty for a site of one node.</param>
public sealed record NodeIdentity(NodeRole Role, long NodeId, Guid HistoryId, Guid StoreId, NodeState State, ImmutableArray<Guid> Founders)
{
    /// <summary>
    /// The site's id, which is the same on all its nodes. It is taken from the data directory id (<c>StoreId</c>) of the first founding
    /// node.
    /// </summary>
    public Guid SiteId => Founders.IsEmpty ? StoreId : Founders[0];

    /// <summary>
    /// The ids of the data directories that the site was founded with. Unlike <see cref="Founders"/>, this is also filled in for a site
    /// that this node founded alone.
    /// </summary>
    public ImmutableArray<Guid> AllFounders => Founders.IsEmpty && State == NodeState.Member ? [StoreId] : Founders;

    /// <summary>The ids of the site's founding nodes, as given to this node at its first start. Empty if this node joined later.</summary>
    public ImmutableArray<long> InitialNodeIds { get; init; } = [];

    /// <summary>
    /// The address (HOST:PORT) of each node in the site, keyed by node id. Until the first membership change, this is empty and the
    /// addresses come from the configuration.
    /// </summary>
    public ImmutableSortedDictionary<long, string> Nodes { get; init; } = ImmutableSortedDictionary<long, string>.Empty;

    /// <summary>
    /// This node's address (HOST:PORT) as last seen in its configuration. It is stored so that the node can detect a change of address and
    /// announce it. Empty until first recorded.
    /// </summary>
    public string ConfiguredAddress { get; init; } = "";

    /// <summary>
    /// The epoch of the lost leader site, if <c>regatta site recover</c> created this site from one of its nodes. Otherwise null. Until a
    /// later epoch begins, this site still has to complete its forced promotion.
    /// </summary>
    public SiteEpoch? PredecessorEpoch { get; init; }

    /// <summary>The storage version in which the node writes its tables. Builds that cannot read it refuse the directory.</summary>
    public int FormatVersion { get; init; } = StorageVersion.Oldest;

    /// <summary>
    /// Whether this site is the original leader site, which leads in epoch 0. Later epochs store the id of their leader site, but epoch 0
    /// does not, so callers check this property instead.
    /// </summary>
    public bool LeadsFirstEpoch => Role == NodeRole.Leader && PredecessorEpoch is null;

    public bool Equals(NodeIdentity? other) => other is not null && HasSameScalars(other) && HasSameLists(other);

    public override int GetHashCode() => HashCode.Combine(StoreId, State);

    private bool HasSameScalars(NodeIdentity other) =>
        (Role, NodeId, HistoryId, StoreId, State) == (other.Role, other.NodeId, other.HistoryId, other.StoreId, other.State)
        && (ConfiguredAddress, PredecessorEpoch, FormatVersion) == (other.ConfiguredAddress, other.PredecessorEpoch, other.FormatVersion);

    private bool HasSameLists(NodeIdentity other) =>
        Founders.AsSpan().SequenceEqual(other.Founders.AsSpan())
        && InitialNodeIds.AsSpan().SequenceEqual(other.InitialNodeIds.AsSpan())
        && Nodes.SequenceEqual(other.Nodes);
}
