using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Replication.Freshness;
using Regatta.Server.Calls;
using Regatta.Tables;

namespace Regatta.Server.Catalogue;

/// <summary>A table that is deleted and created again gets a new object and a new incarnation id. Thread-safe.</summary>
internal sealed class ServedTable(string name, Incarnation incarnation, ITableGroup group, long nodeId)
{
    /// <summary>For this long after a table is opened, reads wait for its initial sync. That is enough for a small table.</summary>
    public static readonly TimeSpan ReadGracePeriod = TimeSpan.FromSeconds(5);

    private volatile ServedTable? _predecessor;

    public string Name { get; } = name;

    public Incarnation Incarnation { get; } = incarnation;

    public ITableGroup Group { get; } = group;

    /// <inheritdoc cref="CatalogueTable.FirstRevision"/>
    public long FirstRevision { get; init; }

    /// <inheritdoc cref="CatalogueTable.GoShardId"/>
    public long GoShardId { get; init; }

    public Limits RequestLimits { get; init; } = Limits.Default;

    /// <summary>
    /// Whether an import blocks writes (<see cref="CatalogueState.IsReadOnlyForImport"/>), as last read from the catalogue. Leases do not
    /// expire while this is true.
    /// </summary>
    public bool IsReadOnlyForImport { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Only <see cref="IReadSources"/> uses this, so that a read needs no lookup to find the table's redirect.</summary>
    public ReadRedirect? CachedRedirect { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    public TableFreshness Freshness { get; } = new(group);

    public InitialSyncTarget InitialSync { get; init; } = new(0);

    public Func<string?> FindDamage { get; init; } = static () => null;

    public long OpenedAt { get; init; }

    public Func<ServedTable, long> FindForcedEpoch { private get; init; } = static _ => 0;

    /// <summary>
    /// The <see cref="SiteEpoch.GetRank">rank</see> of the latest forced promotion in this table's history, or 0. Clients carry it with
    /// their revision. A planned promotion continues the history, and so does not change it.
    /// </summary>
    public long ForcedEpoch => FindForcedEpoch(this);

    /// <summary>While this is false, keys that are not yet copied would appear deleted.</summary>
    public bool IsInitialSyncDone => (InitialSyncRevision == 0 || InitialSyncRevision <= Group.Reader.Revision) && !Group.Reader.IsErased;

    /// <summary>
    /// Whether a table that has replaced another has all of its initial content. It can still lack later writes, and so not be served yet.
    /// </summary>
    public bool HasReplacementContent
    {
        get
        {
            // A copy of a table of Go Regatta has no first revision.
            if (FirstRevision == 0 || MayHoldLostTable)
                return IsInitialSyncDone;
            return Group.Reader.Revision >= FirstRevision && !Group.Reader.IsErased;
        }
    }

    /// <summary>See <see cref="InitialSyncTarget.ReusedGroupRevision"/>.</summary>
    public bool MayHoldLostTable => InitialSync.TargetRevision == InitialSyncTarget.ReusedGroupRevision;

    /// <summary>
    /// The old table that this one replaced in a restore, or null. The old table no longer changes, and is kept until the new one has been
    /// replicated to this node. After a restart, it is incomplete until it has replayed its log.
    /// </summary>
    public ServedTable? Predecessor
    {
        get => _predecessor;
        set => _predecessor = value;
    }

    /// <summary>The <see cref="Predecessor"/>, if this node can read all of it.</summary>
    public ServedTable? ReadablePredecessor => Predecessor is { IsInitialSyncDone: true, Group.UnavailableReason: null } old ? old : null;

    public string StillSyncingMessage
    {
        get
        {
            string progress = InitialSyncRevision < InitialSyncTarget.ReusedGroupRevision
                ? $"the node is at revision {Group.Reader.Revision} of {InitialSyncRevision}"
                : "the node is waiting for the leader site to answer";
            return $"table '{Name}' has not been replicated to this node yet: {progress}";
        }
    }

    private long InitialSyncRevision => Math.Max(FirstRevision, InitialSync.TargetRevision);

    /// <summary>How much longer a read should wait for the initial sync instead of failing. Zero or negative if it should not.</summary>
    public TimeSpan RemainingReadGrace(TimeProvider time) => ReadGracePeriod - time.GetElapsedTime(OpenedAt);

    public Task WaitForInitialSyncAsync(TimeProvider time, CancellationToken cancellationToken)
    {
        if (IsInitialSyncDone)
            return Task.CompletedTask;
        return ChangeWaiter.TryWaitUntilAsync(waiter => SubscribeToInitialSync(waiter).IsInitialSyncDone, time, cancellationToken);
    }

    /// <summary>
    /// Makes a wait on <c>waiter</c> end when this table's initial sync might have finished. If the sync has already finished, the wait
    /// ends at the table's next revision.
    /// </summary>
    /// <returns>This table.</returns>
    public ServedTable SubscribeToInitialSync(ChangeWaiter waiter)
    {
        waiter.Register(InitialSync.Changed);
        waiter.Register(Group, InitialSyncRevision);
        return this;
    }

    public ReplyHeader Header(long revision) =>
        new(Group.GroupId, nodeId, revision, Group.Term, Group.LeaderNodeId) { ForcedEpoch = ForcedEpoch };

    public ReplyHeader Header() => Header(Group.Reader.Revision);

    /// <inheritdoc cref="ITableReader.CompactRevision"/>
    public long CompactRevision => Group.Reader.CompactRevision;
}
