namespace Regatta.Core;

/// <summary>The storage of a table's state. One writer at a time (the applier of the table's Raft group); readers on any thread.</summary>
public interface ITableStore : ITableReader
{
    /// <summary>The position of the state. It may change at any time, except for the writer.</summary>
    AppliedState Applied { get; }

    /// <summary>The writer's view: no snapshot, it sees each <see cref="Write"/> at once. The caller must not dispose it.</summary>
    ITableView Latest { get; }

    /// <summary>
    /// The changelog may soon lose the records of revisions before this one. If such a record is replaced or deleted, its value is saved
    /// with that change, so that the table's earlier content can be found. 0: nothing is saved, because the disk is nearly full.
    /// </summary>
    long SavesBefore { get; }

    /// <summary>Whether <see cref="ITableReader.OpenPast"/> works. If so, the writer must call <see cref="ITableBatch.Replace"/>.</summary>
    bool KeepsHistory => false;

    /// <summary>An empty batch; the writer disposes it.</summary>
    ITableBatch NewBatch();

    /// <summary>Writes the batch and <paramref name="next"/> atomically. Throws if the write fails: then the node must stop.</summary>
    void Write(ITableBatch batch, in AppliedState next);
}

/// <summary>Read-only access to a table's store: its keys, leases and changelog. Thread-safe.</summary>
public interface ITableReader
{
    /// <summary>The newest revision that readers see. Decreases only if a later site epoch or an operator replaces the state.</summary>
    long Revision { get; }

    /// <summary>As <see cref="AppliedState.Epoch"/>, of the newest state: a volatile read.</summary>
    SiteEpoch Epoch { get; }

    /// <summary>Reads one key and a revision at which it had this value, without taking a snapshot.</summary>
    PointRead Get(ReadOnlySpan<byte> key, bool withValue);

    /// <summary>A consistent view of the newest state; holds resources until disposed.</summary>
    ITableView OpenView();

    /// <summary>A view at a revision; null if the table keeps no history of it. The caller checks <see cref="Compacted"/>.</summary>
    /// <param name="revision">From 1 to <see cref="Revision"/>.</param>
    ITableView? OpenPast(long revision) => null;

    /// <summary>Reads at revisions before this one are refused, everywhere alike; 0: none. See <see cref="CompactCommand"/>.</summary>
    long Compacted => 0;

    /// <summary>
    /// The site has deleted its copy, which had the revision <see cref="Compacted"/>. This is not an empty table, and only a snapshot may
    /// follow it.
    /// </summary>
    bool IsErased => Revision == 0 && Compacted > 0;

    /// <summary>As <see cref="AppliedState.Break"/>, of the newest state. It changes before <see cref="Revision"/> does.</summary>
    HistoryBreak Break => default;

    /// <summary>As <see cref="AppliedState.Staging"/>, of the newest state. It changes before <see cref="Revision"/> does.</summary>
    Staging Staging => default;

    /// <summary>A <see cref="RetireCommand"/> was applied.</summary>
    bool IsRetiring => false;

    /// <summary>No watch may deliver an event below this revision, because it may belong to an aborted release. 0: no limit.</summary>
    long Retracted => Staging is { IsStaged: true } staging && Compacted >= staging.Since ? Compacted : 0;

    /// <summary>The leases, in the order of their ids.</summary>
    /// <param name="withKeys">False: without their keys, which may be many.</param>
    IReadOnlyList<TableLease> ReadLeases(bool withKeys) => [];

    /// <summary>The keys of one lease, in order; empty if there is no such lease.</summary>
    IReadOnlyList<ReadOnlyMemory<byte>> ReadLeaseKeys(long id) => [];

    /// <summary>Increases whenever a lease is granted or removed; 0: the table has had none since the store was opened.</summary>
    long LeaseChanges => 0;

    /// <summary>The counter of the last <see cref="StartCounting"/>; null if there was none since the store was opened.</summary>
    SizeCounter? Size => null;

    /// <summary>Opens a view, and adds the growth of every write after it to the counter. Replaces an earlier counter.</summary>
    ITableView StartCounting(SizeCounter counter) => throw new NotSupportedException("This store does not count its size.");

    /// <summary>
    /// The chain hash at a visible revision: from the state if it is the newest one, otherwise from the changelog. A revision that a
    /// history break has skipped gets the hash of the break, so it differs from that of any table that has the revision.
    /// </summary>
    /// <param name="revision">From 0 to <see cref="Revision"/>.</param>
    /// <exception cref="TableClosedException">The store is closed, and the hash is not that of its last revision.</exception>
    ChainRead ReadChain(long revision);

    /// <summary>Opens a reader of the changelog from a revision on.</summary>
    /// <param name="from">1 or more; may be larger than <see cref="Revision"/>.</param>
    IChangeReader OpenChanges(long from, ChangeParts parts);

    /// <summary>Revisions with their times, ascending: at least one for each of the changelog's minutes with writes but the last.</summary>
    IReadOnlyList<RevisionTime> Times { get; }
}

/// <summary>The result of reading a single key without opening a view of the table.</summary>
/// <param name="Revision">A revision at which the key had this value.</param>
/// <param name="Found">False: the key did not exist, and the other fields are default.</param>
public readonly record struct PointRead(long Revision, bool Found, RecordHeader Header, ReadOnlyMemory<byte> Value);

/// <summary>A stored lease, as in etcd, with the keys that are attached to it.</summary>
/// <param name="Ttl">Time to live, in seconds.</param>
/// <param name="Granted">Index of the Raft entry that granted the lease. Distinguishes leases that had the same id.</param>
public sealed record TableLease(long Id, long Ttl, long Granted, IReadOnlyList<ReadOnlyMemory<byte>> Keys)
{
    /// <summary>The <see cref="Granted"/> of a lease from before a history break. Such a lease cannot be renewed.</summary>
    public const long BeforeBreak = long.MaxValue;
}

/// <summary>A revision and its wall-clock time, used to map times to revisions.</summary>
/// <param name="Time">By this node's clock.</param>
public readonly record struct RevisionTime(long Revision, DateTimeOffset Time);

/// <summary>The result of looking up the chain hash (running hash of a table's history) at a revision.</summary>
/// <param name="Found">False: the revision was compacted, and the hash is default.</param>
/// <param name="Chain">The hash. Default at revision 0, because there is no history before the first command.</param>
/// <param name="Oldest">The oldest revision, at least 1, that has a hash; 0 while the table is at revision 0.</param>
public readonly record struct ChainRead(bool Found, ChainHash Chain, long Oldest);

/// <summary>A write batch: ordered writes that the table's store applies atomically. Not thread-safe.</summary>
public interface ITableBatch : IDisposable
{
    /// <summary>The writer adds how much the batch changes the table's size. Null: the size is not counted.</summary>
    SizeCounter? Growth => null;

    void Put(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value);

    void Delete(ReadOnlySpan<byte> key);

    /// <summary>
    /// Deletes all keys from <paramref name="first"/> to <paramref name="last"/>, both inclusive: for many keys cheaper than individual
    /// deletes, for the write and for later reads.
    /// </summary>
    void DeleteRange(ReadOnlySpan<byte> first, ReadOnlySpan<byte> last);

    /// <summary>Notes that a revision replaced or deleted an older record. Only if <see cref="ITableStore.KeepsHistory"/>.</summary>
    void Replace(ReadOnlySpan<byte> key, long revision, in RecordHeader replaced)
    {
    }

    /// <summary>Stores a lease; with a TTL of 0 it is removed.</summary>
    /// <param name="granted">See <see cref="TableLease"/>.</param>
    void SetLease(long id, long ttl, long granted)
    {
    }

    /// <summary>Notes that a key has a lease, or that it has it no more.</summary>
    void SetLeaseKey(long id, ReadOnlySpan<byte> key, bool hasLease)
    {
    }

    /// <summary>Stores a <see cref="HiddenRecord"/>; an empty value removes it.</summary>
    void SetHidden(long id, ReadOnlySpan<byte> value) => throw new NotSupportedException("This store has no hidden records.");

    /// <summary>Adds to the changelog.</summary>
    /// <param name="revision">Revision the record belongs to.</param>
    /// <param name="part">0 for the record itself; from 1 up for the keys that its range deletes removed.</param>
    /// <param name="record">Encoded by <c>ChangeCodec</c>.</param>
    void AppendChange(long revision, int part, ReadOnlySpan<byte> record);
}
