using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Makes snapshots without history and deleted keys, for new sites and for nodes that are short of disk space. A table's own files stay
/// large for days after its keys are deleted or overwritten, because the changelog has their values. Thread-safe.
/// </summary>
internal sealed class CompactedSnapshotFactory(GroupContext context, StorageEnvironment environment, CancellationToken stopping)
{
    // An upper bound for the files of an empty table.
    private const long EmptyTableBytesUpperBound = 256 << 10;

    // A measurement counts for so many times as long as it took. That bounds the cost, however many nodes keep asking.
    private const int TtlPerMeasurementDuration = 5;

    private readonly ConditionalWeakTable<RocksGroupStorage, LiveSizeMeasurement> _measurements = [];

    public SnapshotCallbacks CreateCallbacks(RocksGroupStorage storage, SnapshotCallbacks full) => full with
    {
        Checkpoint = target => WriteCompactedCopy(full, target, marksOmission: false),
        HasSpaceForAsync = (maxBytes, token) => FitsAsync(storage, maxBytes, token),
    };

    /// <summary>For <see cref="SnapshotPurpose.Content"/>. A site that fetches the history later gets the content twice.</summary>
    public SnapshotCallbacks CreateContentCallbacks(RocksGroupStorage storage, SnapshotCallbacks full) => full with
    {
        Checkpoint = target => WriteCompactedCopy(full, target, marksOmission: true),
        HasSpaceForAsync = (maxBytes, token) => environment.CanOmitHistory
            ? FitsAsync(storage, Math.Min(maxBytes, EmptyTableBytesUpperBound + (storage.Current.ChangelogBytes / 2)), token)
            : Task.FromResult(false),
    };

    private void WriteCompactedCopy(SnapshotCallbacks full, string target, bool marksOmission)
    {
        string source = target + ".whole";
        try
        {
            full.Checkpoint(source);
            if (marksOmission)
                TableStore.MarkHistoryOmitted(source, environment);
            TableStore.CopyCompacted(source, target, environment, stopping);
        }
        catch (StorageException e)
        {
            throw new IOException(e.Message, e);
        }
        finally
        {
            TableStore.Drop(source);
        }
    }

    private async Task<bool> FitsAsync(RocksGroupStorage storage, long maxBytes, CancellationToken cancellationToken)
    {
        // The rewrite goes level by level, so this node holds up to two more copies of the keys.
        long limit = Math.Min(maxBytes, (context.Disk.ReadFreeBytes() - context.Disk.MinFreeBytes) / 2) - EmptyTableBytesUpperBound;
        if (storage.EstimatedBytes <= limit)
            return true;
        // Leave a tenth for indexes and filters.
        limit -= limit / 10;
        LiveSizeMeasurement measurement = _measurements.GetValue(storage, static _ => new LiveSizeMeasurement());
        using SemaphoreScope held = await measurement.Lock.EnterAsync(cancellationToken).ConfigureAwait(false);
        long startedAt = context.Time.GetTimestamp();
        if (startedAt >= measurement.ExpiresAt)
        {
            measurement.Bytes = await Task.Run(() => CountLiveBytes(storage.Store, limit), cancellationToken).ConfigureAwait(false);
            measurement.ExpiresAt = startedAt + (TtlPerMeasurementDuration * (context.Time.GetTimestamp() - startedAt));
        }

        return measurement.Bytes <= limit;
    }

    /// <returns>The size of the table's keys and values, or null if it exceeds the limit.</returns>
    private long? CountLiveBytes(ITableReader table, long limit)
    {
        using ITableView view = table.OpenView();
        using ITableCursor cursor = view.Scan(KeyRange.From(default));
        long bytes = 0;
        while (bytes <= limit && cursor.MoveNext())
        {
            stopping.ThrowIfCancellationRequested();
            bytes += TableSizeCounter.SizeOfRecord(cursor.Key.Length, cursor.ValueLength);
        }

        return bytes <= limit ? bytes : null;
    }

    private sealed class LiveSizeMeasurement
    {
        public SemaphoreSlim Lock { get; } = new(1);

        public long? Bytes { get; set; }

        public long ExpiresAt { get; set; }
    }
}
