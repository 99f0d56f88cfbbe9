using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part reads the table's leases.
public sealed partial class TableStore
{
    private volatile int _leaseCount;
    private volatile LeaseChangeTracker? _leaseChanges;

    public int LeaseCount => _leaseCount;

    public IReadOnlyList<TableLease> ReadLeases(bool withKeys)
    {
        using DatabasePin pin = _database.Pin();
        Dictionary<long, List<ReadOnlyMemory<byte>>> keys = withKeys ? ReadKeysByLease() : [];
        Dictionary<long, LeaseCheckpoint> checkpoints = ReadLeaseCheckpoints();
        List<TableLease> leases = [];
        (byte[] start, byte[] end) = HistoryRecord.LeaseKeyRange(attachments: false);
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (records.MoveNext())
        {
            long id = HistoryRecord.DecodeLeaseKey(records.Key).Lease;
            (long ttl, long index) = HistoryRecord.DecodeNumbers(records.Value, records.Key, Directory);
            leases.Add(new TableLease(id, ttl, index, keys.GetValueOrDefault(id) ?? []) { Checkpoint = checkpoints.GetValueOrDefault(id) });
        }

        return leases;
    }

    public TableLease? ReadLease(long id)
    {
        using DatabasePin pin = _database.Pin();
        byte[] key = HistoryRecord.LeaseKey(id, default, isAttachment: false);
        using PinnedValue record = _database.Get(Family.Meta, _database.PointReadOptions, key);
        if (!record.Found) return null;
        (long ttl, long index) = HistoryRecord.DecodeNumbers(record.Bytes, key, Directory);
        return new TableLease(id, ttl, index, []) { Checkpoint = ReadLeaseCheckpoint(id) };
    }

    public IReadOnlyList<ReadOnlyMemory<byte>> ReadLeaseKeys(long id)
    {
        using DatabasePin pin = _database.Pin();
        List<ReadOnlyMemory<byte>> keys = [];
        (byte[] start, byte[] end) = HistoryRecord.AttachmentKeyRange(id);
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (records.MoveNext())
            keys.Add(HistoryRecord.DecodeLeaseKey(records.Key).UserKey);
        return keys;
    }

    public void ScanLeaseKeys(long id, Func<ReadOnlyMemory<byte>, ReadOnlyMemory<byte>> visit)
    {
        using DatabasePin pin = _database.Pin();
        (byte[] start, byte[] end) = HistoryRecord.AttachmentKeyRange(id);
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (records.MoveNext())
        {
            ReadOnlyMemory<byte> next = visit(HistoryRecord.DecodeLeaseKey(records.Key).UserKey);
            if (next.IsEmpty) return;
            records.Seek(HistoryRecord.LeaseKey(id, next.Span, isAttachment: true));
        }
    }

    public int CountLeases() => (int)CountMetaRecords(HistoryRecord.LeaseKeyRange(attachments: false));

    public long CountLeaseKeys(long id) => CountMetaRecords(HistoryRecord.AttachmentKeyRange(id));

    public bool IsAttached(long leaseId, ReadOnlySpan<byte> key)
    {
        using DatabasePin pin = _database.Pin();
        byte[] attachment = HistoryRecord.LeaseKey(leaseId, key, isAttachment: true);
        using PinnedValue record = _database.Get(Family.Meta, _database.PointReadOptions, attachment);
        return record.Found;
    }

    public LeaseClock ReadLeaseClock()
    {
        using DatabasePin pin = _database.Pin();
        using PinnedValue record = _database.Get(Family.Meta, _database.PointReadOptions, HistoryRecord.LeaseClockKey);
        if (!record.Found) return default;
        (long scope, long milliseconds) = HistoryRecord.DecodeNumbers(record.Bytes, HistoryRecord.LeaseClockKey, Directory);
        return new LeaseClock(scope, milliseconds);
    }

    public LeaseChangeTracker TrackLeaseChanges()
    {
        LeaseChangeTracker tracker = new();
        Interlocked.Exchange(ref _leaseChanges, tracker)?.Stop();
        // This throws if the store was disposed too early to stop the new tracker.
        using DatabasePin pin = _database.Pin();
        return tracker;
    }

    private void PublishLeaseChanges(TableBatch batch)
    {
        if (batch.ChangedLeases is not { } changed) return;
        _leaseCount = batch.LeaseCount;
        _leaseChanges?.Add(changed);
    }

    private long CountMetaRecords((byte[] Start, byte[] End) range)
    {
        using DatabasePin pin = _database.Pin();
        long count = 0;
        using var records = new FamilyIterator(_database, Family.Meta, 0, range.Start, range.End, bounded: true);
        while (records.MoveNext())
            count++;
        return count;
    }

    private LeaseCheckpoint ReadLeaseCheckpoint(long id)
    {
        byte[] key = HistoryRecord.LeaseCheckpointKey(id);
        using PinnedValue record = _database.Get(Family.Meta, _database.PointReadOptions, key);
        return record.Found ? HistoryRecord.DecodeLeaseCheckpoint(record.Bytes, key, Directory) : default;
    }

    private Dictionary<long, LeaseCheckpoint> ReadLeaseCheckpoints()
    {
        Dictionary<long, LeaseCheckpoint> checkpoints = [];
        (byte[] start, byte[] end) = HistoryRecord.LeaseCheckpointKeyRange;
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (records.MoveNext())
        {
            long id = HistoryRecord.DecodeLeaseKey(records.Key).Lease;
            checkpoints.Add(id, HistoryRecord.DecodeLeaseCheckpoint(records.Value, records.Key, Directory));
        }

        return checkpoints;
    }

    private Dictionary<long, List<ReadOnlyMemory<byte>>> ReadKeysByLease()
    {
        Dictionary<long, List<ReadOnlyMemory<byte>>> keys = [];
        (byte[] start, byte[] end) = HistoryRecord.LeaseKeyRange(attachments: true);
        using var records = new FamilyIterator(_database, Family.Meta, 0, start, end, bounded: true);
        while (records.MoveNext())
        {
            (long leaseId, byte[] key) = HistoryRecord.DecodeLeaseKey(records.Key);
            if (!keys.TryGetValue(leaseId, out List<ReadOnlyMemory<byte>>? leaseKeys)) keys.Add(leaseId, leaseKeys = []);
            leaseKeys.Add(key);
        }

        return keys;
    }
}
