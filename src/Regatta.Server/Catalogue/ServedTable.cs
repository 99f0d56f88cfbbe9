using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Replication.Freshness;
using Regatta.Server.Calls;
using Regatta.Tables;

namespace Regatta.Server.Catalogue;

/// <summary>
/// A table that is open on this node, with its name and Raft group. A table that is deleted and created again gets a new object and a new
/// incarnation id. Thread-safe.
/// </summary>
internal sealed class ServedTable(string name, Incarnation incarnation, ITableGroup group, long nodeId)
{
    private volatile ServedTable? _replaced;

    public string Name { get; } = name;

    public Incarnation Incarnation { get; } = incarnation;

    public ITableGroup Group { get; } = group;

    /// <inheritdoc cref="CatalogueTable.First"/>
    public long First { get; init; }

    /// <inheritdoc cref="CatalogueTable.GoShard"/>
    public long GoShard { get; init; }

    /// <summary>The size limits of requests to this table.</summary>
    public Limits Limits { get; init; } = Limits.Default;

    /// <summary>
    /// Whether an import blocks writes (<see cref="CatalogueState.IsReadOnly"/>), as last read from the catalogue. Leases do not expire
    /// while this is true.
    /// </summary>
    public bool IsReadOnly { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>For a staged table, caches which ring's copy serves its reads on this node. Set by <see cref="RingAlias"/>.</summary>
    public RingChoice? LastChoice { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    public TableFreshness Freshness { get; } = new(group);

    public Arrival Arrival { get; init; } = new(0);

    /// <summary>Returns the known damage to the table's files on this node, or null.</summary>
    public Func<string?> FindDamage { get; init; } = static () => null;

    /// <summary>Timestamp of when this node opened the table.</summary>
    public long Opened { get; init; }

    /// <summary>
    /// Whether this node has finished its initial sync of the table. Before that, keys not yet copied would appear deleted.
    /// </summary>
    public bool HasArrived => (CompleteAt == 0 || CompleteAt <= Group.Reader.Revision) && !Group.Reader.IsErased;

    /// <summary>
    /// The old table that this one replaced in a restore, or null. The old table no longer changes, and is kept until the new one has been
    /// replicated to this node.
    /// </summary>
    public ServedTable? Replaced
    {
        get => _replaced;
        set => _replaced = value;
    }

    /// <summary>The error message for requests that come before this node has finished its initial sync of the table.</summary>
    public string NotArrived => $"table '{Name}' has not been replicated to this node yet: " + (CompleteAt < Arrival.Unknown
        ? $"the node is at revision {Group.Reader.Revision} of {CompleteAt}"
        : "the node is waiting for the leader site to answer");

    private long CompleteAt => Math.Max(First, Arrival.Revision);

    /// <summary>Completes when this node has finished its initial sync of the table, or when the wait is cancelled.</summary>
    public Task WaitForArrivalAsync(TimeProvider time, CancellationToken cancellationToken) =>
        HasArrived ? Task.CompletedTask : NextChange.TryUntilAsync(next => WatchedBy(next).HasArrived, time, cancellationToken);

    /// <summary>
    /// Makes a wait on <c>next</c> end when this table's initial sync might have finished. If the sync has already finished, the wait ends
    /// at the table's next revision.
    /// </summary>
    /// <returns>This table.</returns>
    public ServedTable WatchedBy(NextChange next)
    {
        next.Of(Arrival.Changed);
        next.Of(Group, CompleteAt);
        return this;
    }

    /// <summary>Creates a reply header for this table at <paramref name="revision"/>.</summary>
    public ReplyHeader Header(long revision) => new(Group.GroupId, nodeId, revision, Group.Term, Group.LeaderNodeId);

    /// <summary>Creates a reply header with the table's latest revision on this node.</summary>
    public ReplyHeader Header() => Header(Group.Reader.Revision);
}
