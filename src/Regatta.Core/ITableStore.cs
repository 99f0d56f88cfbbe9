namespace Regatta.Core;

/// <summary>
/// Stores a table's state. It has a single writer, which applies the table's Raft entries, and can be read from any thread.
/// </summary>
public interface ITableStore : ITableReader
{
    /// <summary>The applied index and revision. For any thread but the writer, the value can change at any time.</summary>
    AppliedState Applied { get; }

    /// <summary>A live view for the writer, which sees each <see cref="Write"/> immediately. The caller must not dispose it.</summary>
    ITableView LatestView { get; }

    /// <summary>
    /// The cutoff for preserving old values. When the writer overwrites or deletes a value written before this revision, it must copy that
    /// value to the changelog again, because the original changelog record might soon be compacted. The cutoff is 0 when the disk is nearly
    /// full, so that nothing is copied.
    /// </summary>
    long SaveValuesBeforeRevision { get; }

    /// <summary>
    /// Whether the store supports reads at past revisions (<see cref="ITableReader.OpenViewAt"/>). If so, the writer must report
    /// overwritten and deleted keys to <see cref="ITableBatch.RecordOldVersion"/>.
    /// </summary>
    bool KeepsHistory => false;

    /// <summary>Scans all leases, without holding them in memory.</summary>
    int CountLeases();

    /// <summary>Scans all keys of a lease, without holding them in memory.</summary>
    long CountLeaseKeys(long id);

    /// <summary>Whether the key is one of the lease's keys.</summary>
    bool IsAttached(long leaseId, ReadOnlySpan<byte> key);

    /// <summary>The caller must dispose the batch.</summary>
    ITableBatch NewBatch();

    /// <summary>
    /// Atomically writes the batch and the new applied state, <paramref name="next"/>. If this method throws, the node must stop.
    /// </summary>
    void Write(ITableBatch batch, in AppliedState next);
}

/// <summary>Thread-safe.</summary>
public interface ITableReader : IChainHashReader
{
    /// <summary>
    /// The newest revision that readers see. It decreases only if a snapshot replaces the table, after a change of the leader site or at an
    /// operator's request.
    /// </summary>
    long Revision { get; }

    /// <summary>The table's current site epoch, which tells which site accepts writes. Costs only a volatile read.</summary>
    SiteEpoch Epoch { get; }

    /// <summary>Reads one key without taking a snapshot. The result includes a revision at which the key had the returned value.</summary>
    PointReadResult Get(ReadOnlySpan<byte> key, bool withValue);

    /// <summary>A consistent view of the newest state; holds resources until disposed.</summary>
    ITableView OpenView();

    /// <summary>
    /// Opens a view at a past revision, or returns null if that history is not kept. The caller must check the revision against
    /// <see cref="CompactRevision"/>.
    /// </summary>
    /// <param name="revision">From 1 to <see cref="Revision"/>.</param>
    ITableView? OpenViewAt(long revision) => null;

    /// <summary>
    /// The compaction revision, or 0 if the table was never compacted. All nodes refuse reads at earlier revisions. See
    /// <see cref="CompactCommand"/>.
    /// </summary>
    long CompactRevision => 0;

    /// <summary>
    /// Whether this site has erased its copy of the table. If so, <see cref="CompactRevision"/> is the revision at which it was erased, and
    /// only a snapshot can restore its contents.
    /// </summary>
    bool IsErased => Revision == 0 && CompactRevision > 0;

    /// <summary>The table's latest history break. A write updates this property before it updates <see cref="Revision"/>.</summary>
    HistoryBreak Break => default;

    /// <summary>
    /// Tells whether this is an ordinary table, a staged table, or a ring's copy of a staged table. A write updates this property before it
    /// updates <see cref="Revision"/>.
    /// </summary>
    StagedRevisionScheme RevisionScheme => default;

    bool IsPendingDeleteOrReplace => false;

    /// <summary>
    /// For a staged table, the lowest revision that watches may deliver. Earlier events are withheld because they might belong to an
    /// aborted release. It is 0 if there is no such limit.
    /// </summary>
    long MinWatchRevision =>
        RevisionScheme is { IsStaged: true } staging && CompactRevision >= staging.StagedSinceRevision ? CompactRevision : 0;

    /// <summary>Returns all of the table's leases, ordered by id.</summary>
    /// <param name="withKeys">Whether to also read the keys attached to each lease. A lease can have many keys.</param>
    IReadOnlyList<TableLease> ReadLeases(bool withKeys) => [];

    /// <summary>The keys of one lease, in order; empty if there is no such lease.</summary>
    IReadOnlyList<ReadOnlyMemory<byte>> ReadLeaseKeys(long id) => [];

    /// <summary>Visits the first key of a lease, and then skips ahead as the visitor asks. All keys come from one state.</summary>
    /// <param name="visit">Returns a greater key, at or after which the scan continues. An empty key ends the scan.</param>
    void ScanLeaseKeys(long id, Func<ReadOnlyMemory<byte>, ReadOnlyMemory<byte>> visit)
    {
    }

    /// <summary>Returns one lease without its keys, or null if there is no such lease.</summary>
    TableLease? ReadLease(long id) => null;

    /// <summary>The number of leases. Costs only a volatile read.</summary>
    int LeaseCount => 0;

    /// <summary>The lease clock as of the last <see cref="CheckpointLeasesCommand"/>, or the default value if there was none.</summary>
    LeaseClock ReadLeaseClock() => default;

    /// <summary>Starts to collect the ids of the leases that later writes grant or remove. Stops any earlier tracker.</summary>
    LeaseChangeTracker TrackLeaseChanges() => new();

    /// <summary>The state after the last write. Costs only a volatile read.</summary>
    AppliedState LastApplied => default;

    /// <summary>
    /// Whether the changelog begins where this copy of the table left out the history. It no longer does once this node's limits have
    /// removed a revision, and they would then remove the omitted ones too. See <see cref="AppliedState.HistoryOmittedThrough"/>.
    /// </summary>
    bool LacksHistory => false;

    /// <summary>
    /// The size counter last passed to <see cref="StartCountingSize"/>. Null if counting has not started since the store was opened.
    /// </summary>
    TableSizeCounter? SizeCounter => null;

    /// <summary>
    /// Starts tracking the table's size in the given counter, replacing any earlier counter. The store adds the size change of each later
    /// write. The caller adds the initial size by scanning the returned view.
    /// </summary>
    ITableView StartCountingSize(TableSizeCounter counter) => throw new NotSupportedException("This store does not count its size.");

    /// <param name="from">The first revision to read. It must be at least 1, and can be greater than <see cref="Revision"/>.</param>
    IChangeReader OpenChanges(long from, ChangeParts parts);

    /// <summary>
    /// Reads the part of a revision that would hold one version of a key. If <paramref name="revision"/> is the version's own, that is
    /// among its puts, otherwise among its copies of replaced values.
    /// </summary>
    /// <returns>Null if the store can read only whole revisions.</returns>
    KeyVersions? ReadVersions(long revision, ReadOnlySpan<byte> key, long modRevision) => null;

    /// <summary>
    /// Samples that map the changelog's revisions to times, oldest first. Every minute that had writes has at least one sample, except
    /// possibly the latest.
    /// </summary>
    IReadOnlyList<RevisionTime> RevisionTimes { get; }
}

/// <param name="Revision">A revision at which the key had this value.</param>
/// <param name="Found">Whether the key exists. If not, the header and value are unset.</param>
public readonly record struct PointReadResult(long Revision, bool Found, RecordHeader Header, ReadOnlyMemory<byte> Value);

/// <summary>A stored lease, as in etcd, with the keys that are attached to it.</summary>
/// <param name="TtlSeconds">Time to live, in seconds.</param>
/// <param name="GrantIndex">Index of the Raft entry that granted the lease. Distinguishes leases that had the same id.</param>
public sealed record TableLease(long Id, long TtlSeconds, long GrantIndex, IReadOnlyList<ReadOnlyMemory<byte>> Keys)
{
    /// <summary>
    /// The value of <see cref="GrantIndex"/> for a lease that was granted before the latest history break. Such a lease cannot be renewed.
    /// </summary>
    public const long GrantedBeforeBreak = long.MaxValue;

    /// <summary>Can belong to an earlier scope, so read it through <see cref="LeaseCheckpoint.In"/>.</summary>
    public LeaseCheckpoint Checkpoint { get; init; }
}

/// <param name="Time">The time according to this node's clock.</param>
public readonly record struct RevisionTime(long Revision, DateTimeOffset Time);

/// <param name="Found">False if the revision was compacted, in which case the hash is unset.</param>
/// <param name="Chain">The hash. Default at revision 0, because there is no history before the first command.</param>
/// <param name="OldestRevision">The oldest revision whose hash is still available. It is 0 only if the table is at revision 0.</param>
public readonly record struct ChainHashLookup(bool Found, ChainHash Chain, long OldestRevision);

/// <summary>An ordered batch of writes, which the table's store applies atomically. Not thread-safe.</summary>
public interface ITableBatch : IDisposable
{
    /// <summary>The counter to which the writer adds this batch's change in table size. Null if the table's size is not tracked.</summary>
    TableSizeCounter? SizeDelta => null;

    /// <summary>
    /// The length from which a value is stored apart from its key. Null if the store keeps all values inline, and all changelog records
    /// whole. If it is set, the writer must follow it in <see cref="RecordHeader.SeparateValueBytes"/>, and may append pieces.
    /// </summary>
    int? MinSeparateValueBytes => null;

    void Put(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value);

    /// <summary>Says that a separate value was overwritten or deleted. Call this before a put that overwrites it.</summary>
    /// <param name="lastUse">
    /// The last revision whose changelog records refer to the value, or 0 if none does. The store deletes the value with that revision.
    /// </param>
    void ReleaseValue(ReadOnlySpan<byte> key, in RecordHeader replaced, long lastUse) =>
        throw new NotSupportedException("This store has no separate values.");

    void Delete(ReadOnlySpan<byte> key);

    /// <summary>
    /// Deletes all keys from <paramref name="first"/> to <paramref name="last"/>, inclusive. For a large range, this makes both the write
    /// and later reads cheaper than deleting each key would.
    /// </summary>
    void DeleteRange(ReadOnlySpan<byte> first, ReadOnlySpan<byte> last);

    /// <summary>
    /// Records that a revision overwrote or deleted a key. Call this only if <see cref="ITableStore.KeepsHistory"/> is true.
    /// </summary>
    void RecordOldVersion(ReadOnlySpan<byte> key, long revision, in RecordHeader replaced)
    {
    }

    /// <summary>Stores a lease, or removes it if the TTL is 0.</summary>
    void SetLease(long id, long ttl, long grantIndex)
    {
    }

    /// <summary>Stores a lease's checkpoint, or removes it if it is the default value.</summary>
    void SetLeaseCheckpoint(long id, LeaseCheckpoint checkpoint)
    {
    }

    /// <summary>Stores the value for <see cref="ITableReader.ReadLeaseClock"/>.</summary>
    void SetLeaseClock(LeaseClock clock)
    {
    }

    /// <summary>Tells the store how many leases the table has after this batch.</summary>
    void SetLeaseCount(int count)
    {
    }

    void SetLeaseAttachment(long id, ReadOnlySpan<byte> key, bool hasLease)
    {
    }

    /// <summary>Stores a <see cref="HiddenRecord"/>; an empty value removes it.</summary>
    void SetHiddenRecord(long id, ReadOnlySpan<byte> value) => throw new NotSupportedException("This store has no hidden records.");

    /// <summary>Appends a record that <c>ChangeCodec</c> has encoded to the changelog. <c>StoredChange</c> explains the parts.</summary>
    void AppendChange(long revision, int part, ReadOnlySpan<byte> record);

    /// <summary>Appends one piece of a changelog record, or the index of a revision's pieces. See <c>ChangePiece</c>.</summary>
    /// <param name="separateBytes">The length of the separate values that the piece refers to. They count as part of the changelog.</param>
    void AppendPiece(long revision, int part, int piece, ReadOnlySpan<byte> bytes, long separateBytes) =>
        throw new NotSupportedException("This store keeps changelog records whole.");
}
