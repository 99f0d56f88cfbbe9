using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// A sparse index of a table's changelog, used to compact it by age or size and to estimate a reader's lag. Each entry, called a mark,
/// holds a revision, its time, and the total bytes written up to it.
/// </summary>
/// <remarks>
/// Marks are kept in memory and in the meta column family. <c>BytesAfter</c> and <c>Times</c> are thread-safe. All other members are for
/// the table's writer only.
/// </remarks>
internal sealed class ChangelogMarks
{
    private readonly List<ChangelogMark> _marks = [];
    private readonly long _interval;

    // Guards the marks. The table's writer is the only thread that changes them, so it can read them without this lock.
    private readonly Lock _gate = new();

    private ChangelogMarks(long interval) => _interval = interval;

    /// <summary>The total number of bytes ever written to the changelog.</summary>
    internal long TotalBytes { get; private set; }

    /// <summary>The newest revision counted in <c>TotalBytes</c>.</summary>
    internal long Revision { get; private set; }

    internal ChangelogMark? Newest => _marks.Count == 0 ? null : _marks[^1];

    /// <summary>Loads the changelog's sparse index from the meta column family. The caller must keep the database open.</summary>
    internal static ChangelogMarks Load(TableDatabase database, long interval, long applied)
    {
        var marks = new ChangelogMarks(interval);
        Span<byte> first = stackalloc byte[MetaRecord.MarkKeyBytes];
        MetaRecord.EncodeMarkKey(first, 0);
        using (var records = new FamilyIterator(database, Family.Meta, 0, first, MetaRecord.MarksEnd, bounded: true))
            while (records.MoveNext())
                marks._marks.Add(MetaRecord.DecodeMark(records.Key, records.Value, database.Directory));
        marks.TotalBytes = (marks.Newest?.Bytes ?? 0) + Stored(database, marks.Newest?.Revision ?? 0);
        marks.Revision = applied;
        return marks;
    }

    /// <summary>
    /// Returns a new entry for the changelog's sparse index, to be stored with the current write. Returns null if too few bytes have been
    /// written since the previous entry.
    /// </summary>
    internal ChangelogMark? Due(long revision, long addedBytes, long now)
    {
        long bytes = TotalBytes + addedBytes;
        return bytes - (Newest?.Bytes ?? 0) >= _interval ? MarkAt(revision, now, bytes) : null;
    }

    /// <summary>Creates a mark (index entry) for the current end of the changelog.</summary>
    internal ChangelogMark Now(long revision, long now) => MarkAt(revision, now, TotalBytes);

    /// <summary>
    /// Updates <c>TotalBytes</c> and <c>Revision</c> after a successful write. If <c>mark</c> is not null, adds it to the in-memory index.
    /// </summary>
    internal void Written(long addedBytes, long revision, ChangelogMark? mark)
    {
        lock (_gate)
        {
            TotalBytes += addedBytes;
            Revision = revision;
            if (mark is not { } added) return;
            if (Newest?.Revision == added.Revision) _marks[^1] = added;
            else _marks.Add(added);
        }
    }

    /// <summary>
    /// Estimates how many bytes were written to the changelog after the given revision, by interpolating between index entries. The result
    /// is exact for indexed revisions and for the newest one. Thread-safe.
    /// </summary>
    internal long BytesAfter(long revision)
    {
        lock (_gate)
        {
            if (revision >= Revision) return 0;
            int at = _marks.FindLastIndex(mark => mark.Revision <= revision);
            (long Revision, long Bytes) before = at < 0 ? (0, 0) : (_marks[at].Revision, _marks[at].Bytes);
            (long Revision, long Bytes) after =
                at + 1 < _marks.Count ? (_marks[at + 1].Revision, _marks[at + 1].Bytes) : (Revision, TotalBytes);
            double part = after.Revision == before.Revision ? 1 : (double)(revision - before.Revision) / (after.Revision - before.Revision);
            return TotalBytes - before.Bytes - (long)((after.Bytes - before.Bytes) * part);
        }
    }

    /// <summary>The revision and timestamp of each entry in the changelog's index. Thread-safe.</summary>
    internal IReadOnlyList<RevisionTime> Times
    {
        get
        {
            lock (_gate)
                return [.. _marks.Select(
                    static mark => new RevisionTime(mark.Revision, DateTimeOffset.FromUnixTimeMilliseconds(mark.Time)))];
        }
    }

    /// <summary>
    /// The oldest revision to keep so that about <paramref name="limit"/> bytes of changelog remain. 0 if the changelog is within the
    /// limit.
    /// </summary>
    internal long FloorForBytes(long limit, long floor)
    {
        if (_marks.Count == 0 || TotalBytes - BytesBefore(floor) <= limit) return 0;
        int at = _marks.FindIndex(mark => TotalBytes - mark.Bytes <= limit);
        return (at < 0 ? _marks[^1] : _marks[at]).Revision + 1;
    }

    /// <summary>
    /// Returns the oldest revision to keep when compacting everything written up to the time <paramref name="oldest"/>. Returns 0 if no
    /// revision is known to be that old.
    /// </summary>
    internal long FloorForTime(long oldest)
    {
        int at = _marks.FindLastIndex(mark => mark.Time <= oldest);
        return at < 0 ? 0 : _marks[at].Revision + 1;
    }

    /// <summary>
    /// Returns the revisions whose index entries can be deleted when compacting to <paramref name="floor"/>. The last entry below the floor
    /// is kept, because it is needed to compute the size of the remaining changelog.
    /// </summary>
    internal IEnumerable<long> UselessBelow(long floor) => _marks.Take(Math.Max(LastBefore(floor), 0)).Select(mark => mark.Revision);

    internal void Compact(long floor)
    {
        int at = LastBefore(floor);
        if (at <= 0) return;
        lock (_gate)
            _marks.RemoveRange(0, at);
    }

    private int LastBefore(long floor) => _marks.FindLastIndex(mark => mark.Revision < floor);

    private long BytesBefore(long floor)
    {
        int at = LastBefore(floor);
        return at < 0 ? 0 : _marks[at].Bytes;
    }

    // Keep the marks' times in ascending order even if the wall clock goes backwards.
    private ChangelogMark MarkAt(long revision, long now, long bytes) => new(revision, Math.Max(now, Newest?.Time ?? 0), bytes);

    private static long Stored(TableDatabase database, long revision)
    {
        Span<byte> first = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(first, revision + 1, 0);
        long bytes = 0;
        using var records = new FamilyIterator(database, Family.Changelog, 0, first, default, bounded: false);
        while (records.MoveNext()) bytes += records.Key.Length + records.Value.Length;
        return bytes;
    }
}
