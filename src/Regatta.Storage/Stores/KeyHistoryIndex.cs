using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Maintains the index of old key versions, which serves reads at past revisions. Tracks the oldest readable revision and deletes older
/// index entries.
/// </summary>
/// <remarks>
/// The index holds only metadata; the old values are in the changelog. Once the changelog has been compacted, reads can go back only to
/// about its midpoint, because reads at older revisions could need values that the compaction removed. Writers must hold the store's write
/// lock, but any thread can read <c>Start</c>.
/// </remarks>
internal sealed class KeyHistoryIndex(TableDatabase database)
{
    /// <summary>The maximum number of index entries that one call to <see cref="Sweep"/> examines.</summary>
    private const int SweepRecords = 50_000;

    /// <summary>How far the oldest readable revision must advance after one cleanup pass before the next pass is due.</summary>
    private const long LeastUseless = 10_000;

    private long _start = long.MaxValue;

    /// <summary>The key at which the current cleanup pass resumes. Null if no pass is in progress.</summary>
    private byte[]? _next;
    private long _sweptTo;
    private long _sweeps;

    /// <summary>The oldest revision that the index can serve, or <see cref="long.MaxValue"/> if no history is kept.</summary>
    internal long Start => Volatile.Read(ref _start);

    internal bool IsKept => Start != long.MaxValue;

    /// <summary>
    /// Turns the index of old key versions on or off when the table is opened. An existing index is reused if it is complete. The caller
    /// must keep the database open.
    /// </summary>
    /// <returns>True if the batch was changed and the caller must write it.</returns>
    internal bool Open(bool isKept, long revision, TableBatch batch)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointOptions, HistoryRecord.StartKey);
        if (!isKept)
        {
            // The index is turned off, so it will miss the writes from now on. Delete its start revision, so that it is not considered
            // complete if it is turned on again.
            if (stored.Found) batch.DeleteRaw(Family.Meta, HistoryRecord.StartKey);
            return stored.Found;
        }

        // The index of old key versions may be incomplete if the table was written while the index was off, or was copied from another
        // table. In that case, restart the index at the current revision.
        bool hasGap = stored.Found && !StoredState.HasHistory(database);
        long start = stored.Found && !hasGap
            ? HistoryRecord.DecodeNumbers(stored.Bytes, HistoryRecord.StartKey, database.Directory).First
            : revision;
        Volatile.Write(ref _start, start);
        if (stored.Found && !hasGap) return false;
        PutStart(start, batch);
        return true;
    }

    internal bool IsSweeping => _next is not null;

    /// <summary>
    /// Runs one step of the index cleanup. Finds entries that no readable revision needs, and adds deletes for them to the batch. The
    /// caller must keep the database open.
    /// </summary>
    /// <param name="oldest">The oldest readable revision.</param>
    /// <returns>True if the caller must write the batch.</returns>
    internal bool Sweep(long oldest, TableBatch batch)
    {
        if (_next is null)
        {
            if (!IsKept || oldest - _sweptTo < LeastUseless) return false;
            StartSweep(oldest, batch);
            return true;
        }

        bool any = false;
        using var records = new FamilyIterator(database, Family.Meta, 0, _next, HistoryRecord.AfterLast, bounded: true);
        for (int looked = 0; looked < SweepRecords; looked++)
        {
            if (!records.MoveNext())
            {
                (_next, _sweptTo) = (null, _sweeps);
                return any;
            }

            if (HistoryRecord.Revision(records.Key) > _sweeps) continue;
            batch.DeleteRaw(Family.Meta, records.Key);
            any = true;
        }

        _next = records.Key.ToArray();
        return any;
    }

    /// <summary>
    /// Starts a cleanup pass from the first index entry, restarting any pass in progress. <see cref="Sweep"/> continues it.
    /// </summary>
    internal void StartSweep(long oldest, TableBatch batch)
    {
        _sweeps = Math.Max(_sweeps, oldest);
        _next = new byte[1];
        HistoryRecord.EncodeBound(_next, []);
        // Mark the old revisions as unreadable before any of their index entries are deleted.
        Begin(oldest, batch);
    }

    /// <summary>
    /// Makes revisions before <paramref name="oldest"/> permanently unreadable, even if the node restarts with higher retention limits.
    /// </summary>
    internal void Begin(long oldest, TableBatch batch)
    {
        if (!IsKept || oldest <= _start) return;
        Volatile.Write(ref _start, oldest);
        PutStart(oldest, batch);
    }

    private static void PutStart(long start, TableBatch batch)
    {
        Span<byte> record = stackalloc byte[HistoryRecord.NumberBytes];
        HistoryRecord.EncodeNumbers(record, HistoryRecord.StartKey, start, 0);
        batch.PutRaw(Family.Meta, HistoryRecord.StartKey, record);
    }
}
