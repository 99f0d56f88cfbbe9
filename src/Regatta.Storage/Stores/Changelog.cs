using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Compacts a table's changelog (its recent changes) and tracks the floor, the oldest revision that it still has. Writers hold the store's
/// write lock; <see cref="Floor"/> may be read from any thread. The floor is stored in the same batch as the deletion, so after a crash
/// they match. Records below the floor are never read.
/// </summary>
internal sealed class Changelog
{
    private static readonly long TimeMarkPeriod = (long)TimeSpan.FromMinutes(1).TotalMilliseconds;
    private readonly TableDatabase _database;
    private readonly TimeProvider _clock;
    private readonly ChangelogMarks _marks;
    private long _floor;

    private Changelog(TableDatabase database, TimeProvider clock, ChangelogMarks marks, long floor)
    {
        _database = database;
        _clock = clock;
        _marks = marks;
        _floor = floor;
    }

    /// <summary>The first revision that can be read; the newest one + 1 if the changelog is empty.</summary>
    internal long Floor => Volatile.Read(ref _floor);

    /// <summary>Bytes of changelog ever written, including compacted ones.</summary>
    internal long TotalBytes => _marks.TotalBytes;

    /// <summary>Needs a reference on the database.</summary>
    /// <exception cref="StorageCorruptionException">Changelog and applied state do not belong together.</exception>
    internal static Changelog Load(TableDatabase database, StorageEnvironment environment, long applied)
    {
        long first = StoredFloor(database);
        Span<byte> start = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(start, first, 0);
        using (var records = new FamilyIterator(database, Family.Changelog, 0, start, default, bounded: false))
            first = records.MoveNext() ? Math.Max(first, FloorAt(records, database.Directory)) : applied + 1;
        VerifyEnd(database, first, applied);
        return new Changelog(
            database, environment.Clock, ChangelogMarks.Load(database, environment.Options.ChangelogMarkBytes, applied), first);
    }

    /// <summary>Adds a changelog mark to a batch if one is due.</summary>
    internal ChangelogMark? Prepare(TableBatch batch, long revision)
    {
        ChangelogMark? mark = batch.ChangelogBytes == 0 ? null : _marks.Due(revision, batch.ChangelogBytes, Now());
        if (mark is { } due) Put(batch, due);
        return mark;
    }

    /// <summary>Records that the batch was written.</summary>
    internal void Written(TableBatch batch, long revision, ChangelogMark? mark) => _marks.Written(batch.ChangelogBytes, revision, mark);

    /// <inheritdoc cref="ChangelogMarks.Times"/>
    internal IReadOnlyList<RevisionTime> Times => _marks.Times;

    /// <summary>As <see cref="ChangelogMarks.BytesAfter"/>.</summary>
    internal long BytesAfter(long revision) => _marks.BytesAfter(revision);

    /// <summary>The new floor for <paramref name="limits"/>; equal to <see cref="Floor"/> if nothing exceeds them.</summary>
    internal long FloorFor(ChangelogLimits limits, in AppliedState applied)
    {
        long floor = _floor;
        if (limits.Revisions is { } count) floor = Math.Max(floor, FloorForCount(count, applied));
        if (limits.Age is { } age) floor = Math.Max(floor, _marks.FloorForTime(Now() - (long)age.TotalMilliseconds));
        if (limits.Pinned is { } pinned) floor = Math.Clamp(pinned, _floor, floor);
        if (limits.Bytes is { } bytes) floor = Math.Max(floor, _marks.FloorForBytes(bytes, _floor));
        return floor;
    }

    /// <summary>A mark for revisions without one, so that they have a time; null if not needed.</summary>
    internal ChangelogMark? AgeMark(long applied)
    {
        ChangelogMark? newest = _marks.Newest;
        bool behind = applied >= _floor && (newest?.Revision ?? 0) < applied;
        if (!behind || Now() - (newest?.Time ?? 0) < TimeMarkPeriod) return null;
        return _marks.Now(applied, Now());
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

        // One by one: range deletions in meta would slow down reads of the applied state.
        Span<byte> mark = stackalloc byte[MetaRecord.MarkKeyBytes];
        foreach (long revision in _marks.UselessBelow(floor))
        {
            MetaRecord.EncodeMarkKey(mark, revision);
            batch.DeleteRaw(Family.Meta, mark);
        }
    }

    /// <summary>Raises the floor. Call before the deletion is written, so that readers never see a gap.</summary>
    internal void Raise(long floor)
    {
        Volatile.Write(ref _floor, floor);
        _marks.Compact(floor);
    }

    internal void Marked(ChangelogMark? mark) => _marks.Written(0, _marks.Revision, mark);

    /// <summary>
    /// Deletes files that contain only compacted records, without reading them. Only below the floor that is on disk: the deletion of a
    /// file is durable at once, and after a crash the changelog must not have a gap.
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

        _database.DeleteFiles(Family.Changelog, first, end);
    }

    private long Now() => _clock.GetUtcNow().ToUnixTimeMilliseconds();

    /// <summary>Skipped revisions do not count. 0: too many breaks to tell; the other limits still hold.</summary>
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

    /// <summary>The first revision from which a reader gets this record.</summary>
    private static long FloorAt(in FamilyIterator record, string directory) =>
        ChangeCodec.ReadPrevious(ChangelogRecord.Decode(record.Value, record.Key, directory)) + 1
            ?? ChangelogRecord.DecodeKey(record.Key, directory).Revision;

    private static long StoredFloor(TableDatabase database)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointOptions, MetaRecord.FloorKey);
        return stored.Found ? MetaRecord.DecodeFloor(stored.Bytes, database.Directory) : 1;
    }

    /// <summary>Checks that the last record has the applied revision: both are written in one batch.</summary>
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
