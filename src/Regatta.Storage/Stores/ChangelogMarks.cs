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
    // A longer gap between two stored times may be a jump of the clock, so it does not count toward the age of changes.
    private const long MaxGapMilliseconds = 14 * TimeSpan.MillisecondsPerDay;

    private readonly List<ChangelogMark> _marks = [];

    // When each mark was made, on the scale of Uptime. Ages come from here, so that setting the clock compacts nothing.
    private readonly List<TimeSpan> _made = [];
    private readonly TimeProvider _clock;
    private readonly long _loaded;
    private readonly long _interval;

    // Guards the marks. The table's writer is the only thread that changes them, so it can read them without this lock.
    private readonly Lock _gate = new();

    private ChangelogMarks(long interval, TimeProvider clock) => (_interval, _clock, _loaded) = (interval, clock, clock.GetTimestamp());

    /// <summary>The total number of bytes ever written to the changelog.</summary>
    internal long TotalBytes { get; private set; }

    /// <summary>The newest revision counted in <c>TotalBytes</c>.</summary>
    internal long Revision { get; private set; }

    internal ChangelogMark? Newest => _marks.Count == 0 ? null : _marks[^1];

    internal TimeSpan NewestAge => _made.Count == 0 ? TimeSpan.MaxValue : Uptime - _made[^1];

    private TimeSpan Uptime => _clock.GetElapsedTime(_loaded);

    private long TimeOfDay => _clock.GetUtcNow().ToUnixTimeMilliseconds();

    /// <summary>Loads the changelog's sparse index from the meta column family. The caller must keep the database open.</summary>
    internal static ChangelogMarks Load(TableDatabase database, StorageEnvironment environment, long applied)
    {
        var marks = new ChangelogMarks(environment.Options.ChangelogMarkBytes, environment.Clock);
        Span<byte> first = stackalloc byte[MetaRecord.MarkKeyBytes];
        MetaRecord.EncodeMarkKey(first, 0);
        using (var records = new FamilyIterator(database, Family.Meta, 0, first, MetaRecord.MarksEnd, bounded: true))
            while (records.MoveNext())
                marks._marks.Add(MetaRecord.DecodeMark(records.Key, records.Value, database.Directory));
        marks.TotalBytes = (marks.Newest?.Bytes ?? 0) + Stored(database, marks.Newest?.Revision ?? 0);
        marks.Revision = applied;
        marks.EstimateAges();
        return marks;
    }

    /// <summary>
    /// Returns a new entry for the changelog's sparse index, to be stored with the current write. Returns null if too few bytes have been
    /// written since the previous entry.
    /// </summary>
    internal ChangelogMark? Due(long revision, long addedBytes)
    {
        long bytes = TotalBytes + addedBytes;
        return bytes - (Newest?.Bytes ?? 0) >= _interval ? new ChangelogMark(revision, TimeOfDay, bytes) : null;
    }

    /// <summary>Creates a mark (index entry) for the current end of the changelog.</summary>
    internal ChangelogMark Now(long revision) => new(revision, TimeOfDay, TotalBytes);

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
            if (Newest?.Revision == added.Revision)
            {
                (_marks[^1], _made[^1]) = (added, Uptime);
                return;
            }

            _marks.Add(added);
            _made.Add(Uptime);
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

    /// <summary>The revisions and times of the marks, except those dated in the future. The times never decrease. Thread-safe.</summary>
    internal IReadOnlyList<RevisionTime> Times
    {
        get
        {
            List<RevisionTime> times = [];
            lock (_gate)
            {
                (long now, long latest) = (TimeOfDay, 0);
                foreach (ChangelogMark mark in _marks.Where(mark => mark.Time <= now))
                {
                    latest = Math.Max(latest, mark.Time);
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
        if (_marks.Count == 0 || TotalBytes - BytesBefore(floor) <= limit) return 0;
        int at = _marks.FindIndex(mark => TotalBytes - mark.Bytes <= limit);
        return (at < 0 ? _marks[^1] : _marks[at]).Revision + 1;
    }

    /// <summary>
    /// Returns the oldest revision to keep when compacting everything that is at least <paramref name="age"/> old. Returns 0 if no
    /// revision is known to be that old.
    /// </summary>
    internal long FloorForAge(TimeSpan age)
    {
        TimeSpan now = Uptime;
        int expired = _made.TakeWhile(made => now - made >= age).Count();
        return expired == 0 ? 0 : _marks[expired - 1].Revision + 1;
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
        _made.RemoveRange(0, at);
        lock (_gate)
            _marks.RemoveRange(0, at);
    }

    private int LastBefore(long floor) => _marks.FindLastIndex(mark => mark.Revision < floor);

    private long BytesBefore(long floor)
    {
        int at = LastBefore(floor);
        return at < 0 ? 0 : _marks[at].Bytes;
    }

    /// <summary>Derives the ages of the stored marks from the gaps between their times, going back from now.</summary>
    private void EstimateAges()
    {
        (long next, long age) = (TimeOfDay, 0);
        foreach (ChangelogMark mark in Enumerable.Reverse(_marks))
        {
            if (Math.Abs(next - mark.Time) <= MaxGapMilliseconds) age += next - mark.Time;
            _made.Add(TimeSpan.FromMilliseconds(-Math.Max(age, 0)));
            next = mark.Time;
        }

        _made.Reverse();
    }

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
