using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Compacts a table's changelog and tracks its floor, which is the oldest revision that it still holds.</summary>
/// <remarks>
/// Records below the floor are never read. A compaction deletes records and stores the new floor in one batch, so a crash cannot separate
/// the two. Writers must hold the store's write lock, but any thread can read <see cref="Floor"/>.
/// </remarks>
internal sealed class Changelog
{
    private static readonly TimeSpan TimeMarkPeriod = TimeSpan.FromMinutes(1);
    private readonly TableDatabase _database;
    private readonly ChangelogMarks _marks;
    private long _floor;

    private Changelog(TableDatabase database, ChangelogMarks marks, long floor)
    {
        _database = database;
        _marks = marks;
        _floor = floor;
    }

    /// <summary>The oldest revision that can be read. If the changelog is empty, this is the table's revision plus 1.</summary>
    internal long Floor => Volatile.Read(ref _floor);

    /// <summary>The total number of bytes ever written to the changelog. Compaction does not reduce it.</summary>
    internal long TotalBytes => _marks.TotalBytes;

    /// <summary>Loads the changelog's oldest revision and its sparse index. The caller must keep the database open.</summary>
    /// <exception cref="StorageCorruptionException">The changelog does not end at the applied revision.</exception>
    internal static Changelog Load(TableDatabase database, StorageEnvironment environment, long applied)
    {
        long first = StoredFloor(database);
        Span<byte> start = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(start, first, 0);
        using (var records = new FamilyIterator(database, Family.Changelog, 0, start, default, bounded: false))
            first = records.MoveNext() ? Math.Max(first, FloorAt(records, database.Directory)) : applied + 1;
        VerifyEnd(database, first, applied);
        return new Changelog(database, ChangelogMarks.Load(database, environment, applied), first);
    }

    /// <summary>
    /// Adds a mark (an entry in the changelog's sparse index) to the batch, if enough bytes were written since the last mark.
    /// </summary>
    internal ChangelogMark? Prepare(TableBatch batch, long revision)
    {
        ChangelogMark? mark = batch.ChangelogBytes == 0 ? null : _marks.Due(revision, batch.ChangelogBytes);
        if (mark is { } due) Put(batch, due);
        return mark;
    }

    /// <summary>Updates the changelog's byte count and in-memory index. Call this after the batch has been written.</summary>
    internal void Written(TableBatch batch, long revision, ChangelogMark? mark) => _marks.Written(batch.ChangelogBytes, revision, mark);

    /// <inheritdoc cref="ChangelogMarks.Times"/>
    internal IReadOnlyList<RevisionTime> Times => _marks.Times;

    /// <summary>Estimates how many bytes were written to the changelog after the given revision. Thread-safe.</summary>
    internal long BytesAfter(long revision) => _marks.BytesAfter(revision);

    /// <summary>
    /// The oldest revision to keep under <paramref name="limits"/>. Equals <see cref="Floor"/> if nothing needs to be compacted.
    /// </summary>
    internal long FloorFor(ChangelogLimits limits, in AppliedState applied)
    {
        long floor = _floor;
        if (limits.Revisions is { } count) floor = Math.Max(floor, FloorForCount(count, applied));
        if (limits.Age is { } age) floor = Math.Max(floor, _marks.FloorForAge(age));
        if (limits.Pinned is { } pinned) floor = Math.Clamp(pinned, _floor, floor);
        if (limits.Bytes is { } bytes) floor = Math.Max(floor, _marks.FloorForBytes(bytes, _floor));
        return floor;
    }

    /// <summary>
    /// Creates a mark that pairs the newest revision with the current time, so that the changelog can be compacted by age. Returns null if
    /// the changelog is empty, if that revision already has a mark, or if the last mark is less than a minute old.
    /// </summary>
    internal ChangelogMark? AgeMark(long applied)
    {
        ChangelogMark? newest = _marks.Newest;
        bool behind = applied >= _floor && (newest?.Revision ?? 0) < applied;
        if (!behind || _marks.NewestAge < TimeMarkPeriod) return null;
        return _marks.Now(applied);
    }

    internal static void Put(TableBatch batch, ChangelogMark mark)
    {
        Span<byte> key = stackalloc byte[MetaRecord.MarkKeyBytes];
        Span<byte> record = stackalloc byte[MetaRecord.MarkBytes];
        MetaRecord.EncodeMarkKey(key, mark.Revision);
        MetaRecord.EncodeMark(record, key, mark);
        batch.PutRaw(Family.Meta, key, record);
    }

    /// <summary>Adds the deletion of the revisions in [from, floor) to a batch.</summary>
    internal void PrepareCompaction(TableBatch batch, long from, long floor)
    {
        Span<byte> first = stackalloc byte[ChangelogRecord.KeyBytes];
        Span<byte> end = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(first, from, 0);
        ChangelogRecord.EncodeKey(end, floor, 0);
        batch.DeleteRange(Family.Changelog, first, end);

        Span<byte> record = stackalloc byte[MetaRecord.FloorBytes];
        MetaRecord.EncodeFloor(record, floor);
        batch.PutRaw(Family.Meta, MetaRecord.FloorKey, record);

        // Delete the obsolete entries of the changelog's index one by one. A range tombstone would slow down reads of the applied state,
        // which is in the same column family.
        Span<byte> mark = stackalloc byte[MetaRecord.MarkKeyBytes];
        foreach (long revision in _marks.UselessBelow(floor))
        {
            MetaRecord.EncodeMarkKey(mark, revision);
            batch.DeleteRaw(Family.Meta, mark);
        }
    }

    /// <summary>
    /// Raises the oldest readable revision. Call this before deleting older records, so that readers report them as compacted rather than
    /// lost.
    /// </summary>
    internal void Raise(long floor)
    {
        Volatile.Write(ref _floor, floor);
        _marks.Compact(floor);
    }

    internal void Marked(ChangelogMark? mark) => _marks.Written(0, _marks.Revision, mark);

    /// <summary>
    /// Deletes the SST files that contain only compacted revisions. Uses the compacted revision that was last flushed to disk. A newer
    /// value could be lost in a crash while the files stay deleted, which would leave a gap in the changelog.
    /// </summary>
    internal void DeleteFiles()
    {
        Span<byte> first = stackalloc byte[ChangelogRecord.KeyBytes];
        Span<byte> end = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(first, 0, 0);
        using (PinnedValue stored = _database.GetPersisted(Family.Meta, MetaRecord.FloorKey))
        {
            if (!stored.Found) return;
            ChangelogRecord.EncodeKey(end, MetaRecord.DecodeFloor(stored.Bytes, _database.Directory), 0);
        }

        // The upper bound is inclusive, but `end` is the key of the oldest record to keep. So pass only that key's revision prefix, which
        // sorts just before it.
        _database.DeleteFiles(Family.Changelog, first, end[..sizeof(long)]);
    }

    /// <summary>
    /// Returns the oldest revision to keep so that <c>count</c> revisions remain. Skipped revision numbers are not counted.
    /// </summary>
    /// <remarks>
    /// The table records how many numbers its latest history break skipped, but not how many earlier breaks did. If the revisions to keep
    /// span an earlier break, this returns 0, which keeps everything.
    /// </remarks>
    private static long FloorForCount(long count, in AppliedState applied)
    {
        long floor = applied.Revision - count + 1;
        if (applied.Staging.IsStaged)
        {
            long steps = (applied.Revision - Math.Max(applied.Staging.Since, applied.Break.Revision)) / Staging.Stride;
            floor -= Math.Min(count, steps + 2) * (Staging.Stride - 1);
        }

        if (floor >= applied.Break.Revision) return floor;
        floor -= applied.Break.Revision - applied.Break.Previous - 1;
        return floor >= applied.Break.Earlier ? floor : 0;
    }

    /// <summary>
    /// Returns the oldest readable revision, given the changelog's first record. Skipped revision numbers count as readable: if the record
    /// is a history break or release that jumps from 10 to 500, the result is 11.
    /// </summary>
    private static long FloorAt(in FamilyIterator record, string directory) =>
        ChangeCodec.ReadPrevious(ChangelogRecord.Decode(record.Value, record.Key, directory)) + 1
            ?? ChangelogRecord.DecodeKey(record.Key, directory).Revision;

    private static long StoredFloor(TableDatabase database)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointOptions, MetaRecord.FloorKey);
        return stored.Found ? MetaRecord.DecodeFloor(stored.Bytes, database.Directory) : 1;
    }

    /// <summary>
    /// Checks that the changelog ends at the table's applied revision. The two are written in one batch, so a mismatch means corruption.
    /// </summary>
    private static void VerifyEnd(TableDatabase database, long first, long applied)
    {
        byte[]? key = FamilyIterator.LastKey(database, Family.Changelog);
        long last = key is null ? 0 : ChangelogRecord.DecodeKey(key, database.Directory).Revision;
        bool together = first > applied ? last <= applied : last == applied;
        if (!together)
            throw RocksError.Corrupt(database.Directory,
                $"the changelog ends with revision {last}, but revision {applied} is applied: they are written together");
    }
}
