using Regatta.Core;

namespace Regatta.Server.Kv.Quotas;

/// <summary>The size of one table on this node, and the room that this node has reserved for writes in flight. Thread-safe.</summary>
/// <param name="scan">The initial scan of the table. Completes when the counter is exact or has been invalidated. Never faults.</param>
internal sealed class TableSize(SizeCounter counter, Task scan)
{
    private readonly Lock _gate = new();
    private long _reserved;

    public SizeCounter Counter => counter;

    public Task Scan => scan;

    /// <summary>The table's size in bytes, or null if it is not known yet.</summary>
    public long? Bytes => scan.IsCompleted && !counter.IsInvalid ? counter.Bytes : null;

    /// <returns>The reservation, or null if the write would exceed the quota.</returns>
    public IDisposable? TryReserve(WriteGrowth growth, long maxBytes)
    {
        lock (_gate)
        {
            if (growth.Added > 0 && counter.Bytes + _reserved + growth.Net > maxBytes)
                return null;
            // Reserve the added bytes without subtracting the freed ones. If concurrent writes delete the same key, its space is freed only
            // once.
            _reserved += growth.Added;
            return new Reservation(this, growth.Added);
        }
    }

    /// <summary>Quota space reserved for one write in flight. Must be disposed exactly once.</summary>
    private sealed class Reservation(TableSize size, long bytes) : IDisposable
    {
        public void Dispose()
        {
            lock (size._gate)
                size._reserved -= bytes;
        }
    }
}
