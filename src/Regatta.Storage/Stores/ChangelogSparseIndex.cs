using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// A sparse index of a table's changelog, used to compact it by age or size and to estimate a reader's lag. Each entry, called a mark,
/// holds a revision, its time, and the total bytes written up to it.
/// </summary>
/// <remarks>
/// Marks are kept in memory and in the meta column family. <c>BytesAfter</c> and <c>RevisionTimes</c> are thread-safe. All other members
/// are for the table's writer only.
/// </remarks>
internal sealed class ChangelogSparseIndex
{
    // A longer gap between two stored times may be a jump of the clock, so it does not count toward the age of changes.
    private const long MaxTrustedClockGapMs = 14 * TimeSpan.MillisecondsPerDay;

    private readonly List<ChangelogMark> _marks = [];

    // When each mark was made, on the scale of Uptime. Ages come from here, so that setting the clock compacts nothing.
    private readonly List<TimeSpan> _markUptimes = [];
    private readonly TimeProvider _clock;
    private readonly long _loadedAt;
    private readonly long _intervalBytes;

    // Guards the marks. The table's writer is the only thread that changes them, so it can read them without this lock.
    private readonly Lock _gate = new();

    private ChangelogSparseIndex(long intervalBytes, TimeProvider clock) =>
        (_intervalBytes, _clock, _loadedAt) = (intervalBytes, clock, clock.GetTimestamp());

    internal long TotalBytesWritten { get; private set; }

    internal long LastCountedRevision { get; private set; }

    internal ChangelogMark? Newest => _marks.Count == 0 ? null : _marks[^1];

    internal TimeSpan NewestAge => _markUptimes.Count == 0 ? TimeSpan.MaxValue : Uptime - _markUptimes[^1];

    private TimeSpan Uptime => _clock.GetElapsedTime(_loadedAt);

    private long NowUnixMs => _clock.GetUtcNow().ToUnixTimeMilliseconds();

    /// <summary>The caller must keep the database open.</summary>
    internal static ChangelogSparseIndex Load(TableDatabase database, StorageEnvironment environment, long appliedRevision)
    {
        var marks = new ChangelogSparseIndex(environment.Options.ChangelogMarkBytes, environment.Clock);
        Span<byte> first = stackalloc byte[MetaRecord.MarkKeyBytes];
        MetaRecord.EncodeMarkKey(first, 0);
        using (var records = new FamilyIterator(database, Family.Meta, 0, first, MetaRecord.MarkKeysUpperBound, bounded: true))
            while (records.MoveNext())
                marks._marks.Add(MetaRecord.DecodeMark(records.Key, records.Value, database.Directory));
        marks.TotalBytesWritten = (marks.Newest?.Bytes ?? 0) + CountBytesAfter(database, marks.Newest?.Revision ?? 0);
        marks.LastCountedRevision = appliedRevision;
        marks.EstimateAges();
        return marks;
    }

    /// <summary>Returns the mark to store with the current write, or null if too few bytes were written since the last one.</summary>
    internal ChangelogMark? CreateIfDue(long revision, long addedBytes)
    {
        long bytes = TotalBytesWritten + addedBytes;
        return bytes - (Newest?.Bytes ?? 0) >= _intervalBytes ? new ChangelogMark(revision, NowUnixMs, bytes) : null;
    }

    internal ChangelogMark CreateMark(long revision) => new(revision, NowUnixMs, TotalBytesWritten);

    internal void OnWritten(long addedBytes, long revision, ChangelogMark? mark)
    {
        lock (_gate)
        {
            TotalBytesWritten += addedBytes;
            LastCountedRevision = revision;
            if (mark is not { } newMark) return;
            if (Newest?.Revision == newMark.Revision)
            {
                (_marks[^1], _markUptimes[^1]) = (newMark, Uptime);
                return;
            }

            _marks.Add(newMark);
            _markUptimes.Add(Uptime);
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
            if (revision >= LastCountedRevision) return 0;
            int index = _marks.FindLastIndex(mark => mark.Revision <= revision);
            (long Revision, long Bytes) before = index < 0 ? (0, 0) : (_marks[index].Revision, _marks[index].Bytes);
            (long Revision, long Bytes) after =
                index + 1 < _marks.Count ? (_marks[index + 1].Revision, _marks[index + 1].Bytes) : (LastCountedRevision, TotalBytesWritten);
            double fraction = after.Revision == before.Revision
                ? 1
                : (double)(revision - before.Revision) / (after.Revision - before.Revision);
            return TotalBytesWritten - before.Bytes - (long)((after.Bytes - before.Bytes) * fraction);
        }
    }

    /// <summary>The revisions and times of the marks, except those dated in the future. The times never decrease. Thread-safe.</summary>
    internal IReadOnlyList<RevisionTime> RevisionTimes
    {
        get
        {
            List<RevisionTime> times = [];
            lock (_gate)
            {
                (long now, long latest) = (NowUnixMs, 0);
                foreach (ChangelogMark mark in _marks.Where(mark => mark.WrittenAtUnixMs <= now))
                {
                    latest = Math.Max(latest, mark.WrittenAtUnixMs);
                    times.Add(new RevisionTime(mark.Revision, DateTimeOffset.FromUnixTimeMilliseconds(latest)));
                }
            }

            return times;
        }
    }

    /// <summary>
    /// The oldest revision to keep so that about <paramref name="limit"/> bytes of changelog remain. 0 if the changelog is within the
    /// limit.
    /// </summary>
    internal long FloorForBytes(long limit, long floor)
    {
        if (_marks.Count == 0 || TotalBytesWritten - BytesBefore(floor) <= limit) return 0;
        int index = _marks.FindIndex(mark => TotalBytesWritten - mark.Bytes <= limit);
        return (index < 0 ? _marks[^1] : _marks[index]).Revision + 1;
    }

    /// <summary>
    /// Returns the oldest revision to keep when compacting everything that is at least <paramref name="age"/> old. Returns 0 if no
    /// revision is known to be that old.
    /// </summary>
    internal long FloorForAge(TimeSpan age)
    {
        TimeSpan now = Uptime;
        int expiredCount = _markUptimes.TakeWhile(createdAt => now - createdAt >= age).Count();
        return expiredCount == 0 ? 0 : _marks[expiredCount - 1].Revision + 1;
    }

    /// <summary>
    /// Returns the revisions whose index entries can be deleted when compacting to <paramref name="floor"/>. The last entry below the floor
    /// is kept, because it is needed to compute the size of the remaining changelog.
    /// </summary>
    internal IEnumerable<long> GetObsoleteMarkRevisions(long floor) =>
        _marks.Take(Math.Max(LastIndexBefore(floor), 0)).Select(mark => mark.Revision);

    internal void Compact(long floor)
    {
        int index = LastIndexBefore(floor);
        if (index <= 0) return;
        _markUptimes.RemoveRange(0, index);
        lock (_gate)
            _marks.RemoveRange(0, index);
    }

    private int LastIndexBefore(long floor) => _marks.FindLastIndex(mark => mark.Revision < floor);

    private long BytesBefore(long floor)
    {
        int index = LastIndexBefore(floor);
        return index < 0 ? 0 : _marks[index].Bytes;
    }

    /// <summary>Derives the ages of the stored marks from the gaps between their times, going back from now.</summary>
    private void EstimateAges()
    {
        (long nextTime, long age) = (NowUnixMs, 0);
        foreach (ChangelogMark mark in Enumerable.Reverse(_marks))
        {
            if (Math.Abs(nextTime - mark.WrittenAtUnixMs) <= MaxTrustedClockGapMs) age += nextTime - mark.WrittenAtUnixMs;
            _markUptimes.Add(TimeSpan.FromMilliseconds(-Math.Max(age, 0)));
            nextTime = mark.WrittenAtUnixMs;
        }

        _markUptimes.Reverse();
    }

    private static long CountBytesAfter(TableDatabase database, long revision)
    {
        Span<byte> first = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(first, revision + 1, 0);
        long bytes = 0;
        using var records = new FamilyIterator(database, Family.Changelog, 0, first, default, bounded: false);
        while (records.MoveNext()) bytes += records.Key.Length + records.Value.Length;
        return bytes;
    }
}
