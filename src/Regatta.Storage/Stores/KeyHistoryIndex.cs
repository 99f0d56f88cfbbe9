using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Maintains the index of overwritten and deleted key versions that serves reads at earlier revisions: tracks the oldest readable revision
/// and deletes older entries. The index holds only metadata; the values are in the changelog (the table's recent changes), which keeps them
/// for the newer half of its revisions. Writers hold the store's write lock; <c>Start</c> may be read from any thread.
/// </summary>
internal sealed class KeyHistoryIndex(TableDatabase database)
{
    /// <summary>Records that one call of <see cref="Sweep"/> looks at.</summary>
    private const int SweepRecords = 50_000;

    /// <summary>Fewer useless revisions are not worth a pass.</summary>
    private const long LeastUseless = 10_000;

    private long _start = long.MaxValue;

    /// <summary>Where the present pass goes on; null: none runs.</summary>
    private byte[]? _next;
    private long _sweptTo;
    private long _sweeps;

    /// <summary>Revisions before this one cannot be read; <see cref="long.MaxValue"/>: none can.</summary>
    internal long Start => Volatile.Read(ref _start);

    internal bool IsKept => Start != long.MaxValue;

    /// <summary>Begins, continues or ends the history when the table is opened. Needs a reference on the database.</summary>
    /// <returns>True: the batch is to be written.</returns>
    internal bool Open(bool isKept, long revision, TableBatch batch)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointOptions, HistoryRecord.StartKey);
        if (!isKept)
        {
            // History is turned off, so later changes will be missing from it. Delete the record that says it is complete.
            if (stored.Found) batch.DeleteRaw(Family.Meta, HistoryRecord.StartKey);
            return stored.Found;
        }

        // The table was written without its history, or is a copy under another name.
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

    /// <summary>Adds the deletion of some records that no readable revision needs. Needs a reference on the database.</summary>
    /// <param name="oldest">The oldest readable revision.</param>
    /// <returns>True: the batch is to be written.</returns>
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

    /// <summary>Starts a pass at the first record, also if one is running. <see cref="Sweep"/> continues it.</summary>
    internal void StartSweep(long oldest, TableBatch batch)
    {
        _sweeps = Math.Max(_sweeps, oldest);
        _next = new byte[1];
        HistoryRecord.EncodeBound(_next, []);
        // Before anything is deleted.
        Begin(oldest, batch);
    }

    /// <summary>Revisions before <paramref name="oldest"/> can no longer be read, whatever the limits are after a restart.</summary>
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
