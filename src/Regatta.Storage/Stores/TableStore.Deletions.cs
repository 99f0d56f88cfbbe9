using Regatta.Core;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part of the class removes deleted keys that slow range reads down.
public sealed partial class TableStore
{
    // A flush and the compaction of a small table take about as long as stepping over this many deleted keys.
    private const long MinSkippedToCompact = 200_000;

    // Stepping over one deleted key takes about as long as compacting this many bytes.
    private const long CompactedBytesPerSkip = 16;

    // A range without records overlaps a file or two in each level, however large the table is.
    private const long MaxRangeCompactionBytes = 256 << 20;

    /// <summary>
    /// Compacts a range of deleted keys once scans have lost as much time there as that takes. Blocks; calls must not overlap.
    /// </summary>
    /// <param name="freeBytes">Returns the free disk space. Nothing is done if it would need more than half of that.</param>
    /// <exception cref="StorageException">The flush or the compaction failed, and the node must stop.</exception>
    public void CompactSkippedDeletions(Func<long> freeBytes)
    {
        using DatabasePin pin = _database.Pin();
        long skipped = _database.SkippedDeletions.Count;
        if (skipped < MinSkippedToCompact || _compactions.IsSuspended || Damage is not null) return;
        long bytes = Math.Min(_database.GetProperty(Family.Data, "rocksdb.live-sst-files-size"), MaxRangeCompactionBytes);
        if (skipped < bytes / CompactedBytesPerSkip || bytes + MemtableBytes > freeBytes() / 2) return;

        (byte[] first, byte[] last) = _database.SkippedDeletions.TakeRange();
        Flush();
        try
        {
            _database.RewriteRange(first, last);
        }
        catch (OperationCanceledException)
        {
            throw new TableClosedException($"The table store in {Directory} is being closed.");
        }
    }
}
