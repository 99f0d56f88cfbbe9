using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part reads the changelog, and compacts it together with the history of keys.
public sealed partial class TableStore
{
    /// <summary>
    /// Whether a cleanup of old key versions is in progress. If so, keep calling <see cref="CompactChangelog"/>, even if the table is idle.
    /// </summary>
    public bool IsSweepingHistory => _history.IsSweeping || _values.IsCollecting;

    public bool LacksHistory => Applied.HistoryOmittedThrough is > 0 and var omitted && _changelog.FloorRevision == omitted + 1;

    /// <summary>About how many bytes the changelog holds, with the large values that it refers to. Thread-safe.</summary>
    public long ChangelogBytes => _changelog.BytesAfter(_changelog.FloorRevision - 1);

    public IReadOnlyList<RevisionTime> RevisionTimes => _changelog.RevisionTimes;

    /// <summary>Oldest revision in the changelog; 0 when it is empty.</summary>
    public long OldestRevision
    {
        get
        {
            long floor = _changelog.FloorRevision;
            return floor <= Revision ? floor : 0;
        }
    }

    public long SaveValuesBeforeRevision => Volatile.Read(ref _saveValuesBeforeRevision);

    public bool KeepsHistory => _history.IsEnabled;

    /// <summary>The oldest revision in the changelog. If the changelog is empty, this is the next revision to be written.</summary>
    internal long ChangelogFloor => _changelog.FloorRevision;

    /// <summary>Only the table's writer may read this.</summary>
    internal long ChangelogBytesWritten => _changelog.TotalBytesWritten;

    /// <summary>
    /// Estimates how many bytes were written to the changelog after the given revision. Returns 0 for the newest revision. Thread-safe.
    /// </summary>
    internal long ChangelogBytesAfter(long revision) => _changelog.BytesAfter(revision);

    /// <summary>
    /// Turns reads at past revisions on. Call this right after opening the table: if a write comes first, the history begins after it.
    /// </summary>
    public void OpenHistory()
    {
        using DatabasePin pin = _database.Pin();
        lock (_writeLock)
        {
            using var batch = (TableBatch)NewBatch();
            if (_history.Open(_publishedRevision, batch))
            {
                AppliedStateStorage.Put(batch, Applied, hasHistory: true);
                _writer.Write(batch);
            }

            _leaseCount = CountLeases();
        }
    }

    public ChainHashLookup ReadChainHash(long revision)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(revision);
        // Read Revision before _applied. A write updates them in the opposite order, so revision <= applied.Revision holds below.
        ArgumentOutOfRangeException.ThrowIfGreaterThan(revision, Revision);
        AppliedState applied = _applied.State;
        long oldest = Math.Min(_changelog.FloorRevision, applied.Revision);
        if (revision == 0) return new ChainHashLookup(true, default, oldest);
        if (revision == applied.Revision) return new ChainHashLookup(true, applied.Chain, oldest);
        if (new ChangelogReader(this, revision, ChangeParts.AllWithoutLargeValues) { ReadsFirstPieceOnly = true }
            .Read(1) is ChangelogRead.Records { Items: [StoredChange record, ..] })
            return new ChainHashLookup(true, ChangeCodec.ReadChainHash(record.Record), oldest);
        return new ChainHashLookup(false, default, Math.Min(_changelog.FloorRevision, applied.Revision));
    }

    public IChangeReader OpenChanges(long from, ChangeParts parts) => new ChangelogReader(this, from, parts);

    /// <summary>
    /// Determines which revisions will soon be compacted under the given limits. When a write replaces a value from such a revision, it
    /// copies the old value into its own changelog record, so that the value stays readable.
    /// </summary>
    public void UpdateValueSaveCutoff(ChangelogLimits limits)
    {
        ArgumentNullException.ThrowIfNull(limits);
        lock (_writeLock)
            Volatile.Write(ref _saveValuesBeforeRevision, Math.Max(_saveValuesBeforeRevision, _changelog.FloorFor(limits.Half, Applied)));
    }

    /// <summary>
    /// Removes the oldest revisions from the changelog until it fits <paramref name="limits"/>. Call this periodically even if there are no
    /// limits, because it also records the timestamps from which the age of revisions is computed.
    /// </summary>
    /// <returns>The value of <see cref="OldestRevision"/> after the compaction.</returns>
    public long CompactChangelog(ChangelogLimits limits)
    {
        ArgumentNullException.ThrowIfNull(limits);
        limits.Validate();
        using DatabasePin pin = _database.Pin();
        lock (_writeLock)
        {
            _writer.ThrowIfFailed();
            using var batch = (TableBatch)NewBatch();
            bool hasSweepChanges = _history.Sweep(Math.Min(OldestReadableRevision, _publishedRevision), _publishedRevision, batch);
            long floor = _changelog.FloorFor(limits, Applied);
            hasSweepChanges |= _values.Collect(floor, batch);
            ChangelogMark? mark = _changelog.CreateTimeMarkIfDue(_publishedRevision);
            if (floor <= _changelog.FloorRevision && mark is null && !hasSweepChanges)
                return OldestRevision;
            if (mark is { } newMark)
                ChangelogCompactor.PutMark(batch, newMark);
            if (floor > _changelog.FloorRevision)
            {
                _history.RaiseStartRevision(Math.Min(OldestReadableRevision, _publishedRevision), batch);
                _changelog.PrepareCompaction(batch, _changelog.FloorRevision, floor);
                _changelog.RaiseFloor(floor);
            }

            _writer.Write(batch);
            _changelog.OnMarkWritten(mark);
            return OldestRevision;
        }
    }
}
