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
/// lock, but any thread can read <c>StartRevision</c>.
/// </remarks>
internal sealed class KeyHistoryIndex(TableDatabase database)
{
    private const int MaxRecordsPerSweep = 50_000;

    /// <summary>How far the oldest readable revision must advance after one cleanup pass before the next pass is due.</summary>
    private const long MinRevisionsPerSweep = 10_000;

    /// <summary>
    /// A pass reads the whole index. So it also waits until the oldest readable revision has advanced by this part of the readable
    /// revisions. Then passes read about five entries for each one that they delete, however large the index is.
    /// </summary>
    private const int ReadableRevisionsDivisor = 4;

    private long _startRevision = long.MaxValue;

    /// <summary>Null if no sweep is in progress.</summary>
    private byte[]? _sweepResumeKey;
    private long _sweptRevision;
    private long _sweepTargetRevision;

    /// <summary>The oldest revision that the index can serve, or <see cref="long.MaxValue"/> if no history is kept.</summary>
    internal long StartRevision => Volatile.Read(ref _startRevision);

    internal bool IsEnabled => StartRevision != long.MaxValue;

    /// <summary>
    /// Turns the index of old key versions on when the table is opened. An existing index is reused if it is complete. The caller must
    /// keep the database open.
    /// </summary>
    /// <returns>True if the batch was changed and the caller must write it.</returns>
    internal bool Open(long revision, TableBatch batch)
    {
        using PinnedValue stored = database.Get(Family.Meta, database.PointReadOptions, HistoryRecord.StartRevisionKey);

        // The index of old key versions may be incomplete if the table was written while the index was off, or was copied from another
        // table. In that case, restart the index at the current revision.
        bool hasGap = stored.Found && !AppliedStateStorage.IsHistoryIndexComplete(database);
        long start = stored.Found && !hasGap
            ? HistoryRecord.DecodeNumbers(stored.Bytes, HistoryRecord.StartRevisionKey, database.Directory).First
            : revision;
        Volatile.Write(ref _startRevision, start);
        if (stored.Found && !hasGap) return false;
        PutStartRevision(start, batch);
        return true;
    }

    internal bool IsSweeping => _sweepResumeKey is not null;

    /// <summary>
    /// Runs one step of the index cleanup. Finds entries that no readable revision needs, and adds deletes for them to the batch. The
    /// caller must keep the database open.
    /// </summary>
    /// <param name="oldestRevision">The oldest readable revision.</param>
    /// <param name="latestRevision">The table's revision.</param>
    /// <returns>True if the caller must write the batch.</returns>
    internal bool Sweep(long oldestRevision, long latestRevision, TableBatch batch)
    {
        if (_sweepResumeKey is null)
        {
            long revisionsPerSweep = Math.Max(MinRevisionsPerSweep, (latestRevision - oldestRevision) / ReadableRevisionsDivisor);
            if (!IsEnabled || oldestRevision - _sweptRevision < revisionsPerSweep) return false;
            StartSweep(oldestRevision, batch);
            return true;
        }

        bool hasDeletes = false;
        using var records = new FamilyIterator(database, Family.Meta, 0, _sweepResumeKey, HistoryRecord.UpperBound, bounded: true);
        for (int scannedCount = 0; scannedCount < MaxRecordsPerSweep; scannedCount++)
        {
            if (!records.MoveNext())
            {
                (_sweepResumeKey, _sweptRevision) = (null, _sweepTargetRevision);
                return hasDeletes;
            }

            if (HistoryRecord.DecodeRevision(records.Key) > _sweepTargetRevision) continue;
            batch.DeleteRaw(Family.Meta, records.Key);
            hasDeletes = true;
        }

        _sweepResumeKey = records.Key.ToArray();
        return hasDeletes;
    }

    /// <summary>
    /// Starts a cleanup pass from the first index entry, restarting any pass in progress. <see cref="Sweep"/> continues it.
    /// </summary>
    internal void StartSweep(long oldestRevision, TableBatch batch)
    {
        _sweepTargetRevision = Math.Max(_sweepTargetRevision, oldestRevision);
        _sweepResumeKey = new byte[1];
        HistoryRecord.EncodeBound(_sweepResumeKey, []);
        // Mark the old revisions as unreadable before any of their index entries are deleted.
        RaiseStartRevision(oldestRevision, batch);
    }

    /// <summary>
    /// Makes revisions before <paramref name="oldestRevision"/> permanently unreadable, even if the node restarts with higher retention
    /// limits.
    /// </summary>
    internal void RaiseStartRevision(long oldestRevision, TableBatch batch)
    {
        if (!IsEnabled || oldestRevision <= _startRevision) return;
        Volatile.Write(ref _startRevision, oldestRevision);
        PutStartRevision(oldestRevision, batch);
    }

    private static void PutStartRevision(long start, TableBatch batch)
    {
        Span<byte> record = stackalloc byte[HistoryRecord.NumberPairBytes];
        HistoryRecord.EncodeNumbers(record, HistoryRecord.StartRevisionKey, start, 0);
        batch.PutRaw(Family.Meta, HistoryRecord.StartRevisionKey, record);
    }
}
