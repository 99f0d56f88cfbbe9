using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Compacts a table's changelog and tracks its floor, which is the oldest revision that it still holds.</summary>
/// <remarks>
/// Records below the floor are never read. A compaction deletes records and stores the new floor in one batch, so a crash cannot separate
/// the two. Writers must hold the store's write lock, but any thread can read <see cref="FloorRevision"/>.
/// </remarks>
internal sealed class ChangelogCompactor
{
    private static readonly TimeSpan TimeMarkInterval = TimeSpan.FromMinutes(1);
    private readonly TableDatabase _database;
    private readonly ChangelogSparseIndex _marks;
    private long _floorRevision;

    private ChangelogCompactor(TableDatabase database, ChangelogSparseIndex marks, long floor)
    {
        _database = database;
        _marks = marks;
        _floorRevision = floor;
    }

    /// <summary>The oldest revision that can be read. If the changelog is empty, this is the table's revision plus 1.</summary>
    internal long FloorRevision => Volatile.Read(ref _floorRevision);

    /// <summary>Compaction does not reduce this total.</summary>
    internal long TotalBytesWritten => _marks.TotalBytesWritten;

    /// <summary>The caller must keep the database open.</summary>
    /// <exception cref="StorageCorruptionException">The changelog does not end at the applied revision.</exception>
    internal static ChangelogCompactor Load(TableDatabase database, StorageEnvironment environment, long appliedRevision)
    {
        long first = ReadFloor(database);
        Span<byte> start = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(start, first, 0);
        using (var records = new FamilyIterator(database, Family.Changelog, 0, start, default, bounded: false))
            first = records.MoveNext() ? Math.Max(first, GetOldestReadableRevision(new(database, records))) : appliedRevision + 1;
        VerifyEnd(database, first, appliedRevision);
        return new ChangelogCompactor(database, ChangelogSparseIndex.Load(database, environment, appliedRevision), first);
    }

    internal ChangelogMark? AddMarkIfDue(TableBatch batch, long revision)
    {
        ChangelogMark? mark = batch.ChangelogBytes == 0 ? null : _marks.CreateIfDue(revision, batch.ChangelogBytes);
        if (mark is { } newMark) PutMark(batch, newMark);
        return mark;
    }

    internal void OnWritten(TableBatch batch, long revision, ChangelogMark? mark) => _marks.OnWritten(batch.ChangelogBytes, revision, mark);

    /// <inheritdoc cref="ChangelogSparseIndex.RevisionTimes"/>
    internal IReadOnlyList<RevisionTime> RevisionTimes => _marks.RevisionTimes;

    /// <summary>Estimates how many bytes were written to the changelog after the given revision. Thread-safe.</summary>
    internal long BytesAfter(long revision) => _marks.BytesAfter(revision);

    /// <summary>
    /// The oldest revision to keep under <paramref name="limits"/>. Equals <see cref="FloorRevision"/> if nothing needs to be compacted.
    /// </summary>
    internal long FloorFor(ChangelogLimits limits, in AppliedState applied)
    {
        long floor = _floorRevision;
        if (limits.Revisions is { } count) floor = Math.Max(floor, FloorForCount(count, applied));
        if (limits.Age is { } age) floor = Math.Max(floor, _marks.FloorForAge(age));
        if (limits.PinnedRevision is { } pinned) floor = Math.Clamp(pinned, _floorRevision, floor);
        if (limits.Bytes is { } bytes) floor = Math.Max(floor, _marks.FloorForBytes(bytes, _floorRevision));
        return floor;
    }

    /// <summary>
    /// Pairs the newest revision with the current time. Returns null if the changelog is empty, if that revision already has a mark, or if
    /// the last mark is less than a minute old.
    /// </summary>
    internal ChangelogMark? CreateTimeMarkIfDue(long appliedRevision)
    {
        ChangelogMark? newest = _marks.Newest;
        bool hasUnmarkedRevisions = appliedRevision >= _floorRevision && (newest?.Revision ?? 0) < appliedRevision;
        if (!hasUnmarkedRevisions || _marks.NewestAge < TimeMarkInterval) return null;
        return _marks.CreateMark(appliedRevision);
    }

    internal static void PutMark(TableBatch batch, ChangelogMark mark)
    {
        Span<byte> key = stackalloc byte[MetaRecord.MarkKeyBytes];
        Span<byte> record = stackalloc byte[MetaRecord.MarkRecordBytes];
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

        Span<byte> record = stackalloc byte[MetaRecord.FloorRecordBytes];
        MetaRecord.EncodeFloor(record, floor);
        batch.PutRaw(Family.Meta, MetaRecord.ChangelogFloorKey, record);

        // Delete the obsolete entries of the changelog's index one by one. A range tombstone would slow down reads of the applied state,
        // which is in the same column family.
        Span<byte> mark = stackalloc byte[MetaRecord.MarkKeyBytes];
        foreach (long revision in _marks.GetObsoleteMarkRevisions(floor))
        {
            MetaRecord.EncodeMarkKey(mark, revision);
            batch.DeleteRaw(Family.Meta, mark);
        }
    }

    /// <summary>Call this before deleting older records, so that readers report them as compacted rather than lost.</summary>
    internal void RaiseFloor(long floor)
    {
        Volatile.Write(ref _floorRevision, floor);
        _marks.Compact(floor);
    }

    internal void OnMarkWritten(ChangelogMark? mark) => _marks.OnWritten(0, _marks.LastCountedRevision, mark);

    /// <summary>
    /// Deletes the SST files that contain only compacted revisions. Uses the compacted revision that was last flushed to disk. A newer
    /// value could be lost in a crash while the files stay deleted, which would leave a gap in the changelog.
    /// </summary>
    internal void DeleteCompactedFiles()
    {
        Span<byte> first = stackalloc byte[ChangelogRecord.KeyBytes];
        Span<byte> end = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(first, 0, 0);
        using (PinnedValue stored = _database.GetPersisted(Family.Meta, MetaRecord.ChangelogFloorKey))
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
            long steps = (applied.Revision - Math.Max(applied.Staging.StagedSinceRevision, applied.Break.Revision))
                / StagedRevisionScheme.RevisionStride;
            floor -= Math.Min(count, steps + 2) * (StagedRevisionScheme.RevisionStride - 1);
        }

        if (floor >= applied.Break.Revision) return floor;
        floor -= applied.Break.Revision - applied.Break.RevisionBeforeBreak - 1;
        return floor >= applied.Break.EarlierBreakRevision ? floor : 0;
    }

    /// <summary>
    /// Returns the oldest readable revision, given the changelog's first record. Skipped revision numbers count as readable: if the record
    /// is a history break or release that jumps from 10 to 500, the result is 11.
    /// </summary>
    private static long GetOldestReadableRevision(in ChangelogEntry record) =>
        record.ReadPreviousRevision() + 1 ?? record.Position.Revision;

    private static long ReadFloor(TableDatabase database)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointReadOptions, MetaRecord.ChangelogFloorKey);
        return stored.Found ? MetaRecord.DecodeFloor(stored.Bytes, database.Directory) : 1;
    }

    /// <summary>
    /// Checks that the changelog ends at the table's applied revision. The two are written in one batch, so a mismatch means corruption.
    /// </summary>
    private static void VerifyEnd(TableDatabase database, long first, long appliedRevision)
    {
        byte[]? key = FamilyIterator.LastKey(database, Family.Changelog);
        long last = key is null ? 0 : ChangelogRecord.DecodeKey(key, database.Directory).Revision;
        bool isConsistent = first > appliedRevision ? last <= appliedRevision : last == appliedRevision;
        if (!isConsistent)
            throw RocksError.Corrupt(database.Directory,
                $"the changelog ends with revision {last}, but revision {appliedRevision} is applied: they are written together");
    }
}
