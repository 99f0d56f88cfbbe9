using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Adds up the deleted keys that a table's scans step over, as at the head of a queue. RocksDB compacts only after enough writes, so it
/// could leave them there for good. Thread-safe.
/// </summary>
internal sealed class SkippedDeletions
{
    /// <summary><c>rocksdb_internal_delete_skipped_count</c> in RocksDB's c.h.</summary>
    private const int DeleteSkippedMetric = 11;

    // A scan counts only if it has spent most of its time on deleted keys. Its range then has few records to rewrite.
    private const int MinSkippedPerScan = 256;
    private const int MinSkippedPerRecord = 4;

    private readonly Lock _gate = new();
    private long _count;
    private byte[] _first = [];
    private byte[] _last = [];

    /// <summary>The deleted keys that scans have stepped over since the last <see cref="TakeRange"/>.</summary>
    internal long Count => Volatile.Read(ref _count);

    /// <summary>The deleted keys that the calling thread has stepped over since its start, in all tables.</summary>
    internal static long OfThisThread()
    {
        nint context = rocksdb_perfcontext_create();
        long count = (long)rocksdb_perfcontext_metric(context, DeleteSkippedMetric);
        rocksdb_perfcontext_destroy(context);
        return count;
    }

    /// <param name="last">Empty if the scan went to the end of the table.</param>
    internal void Record(long skipped, long records, ReadOnlySpan<byte> first, ReadOnlySpan<byte> last)
    {
        if (skipped < Math.Max(MinSkippedPerScan, MinSkippedPerRecord * records))
            return;
        lock (_gate)
            (_count, _first, _last) = (_count + skipped, first.ToArray(), last.ToArray());
    }

    /// <summary>Returns the range of the latest slow scan, which is most likely one of those that are repeated most often.</summary>
    internal (byte[] First, byte[] Last) TakeRange()
    {
        lock (_gate)
        {
            _count = 0;
            return (_first, _last);
        }
    }
}
