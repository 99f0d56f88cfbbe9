using Regatta.Core;

namespace Regatta.Server.Kv.Quotas;

/// <summary>The size of one table on this node, and the room that this node has reserved for writes in flight. Thread-safe.</summary>
/// <param name="scan">Completes when the counter is exact or invalid. Never fails.</param>
internal sealed class TableSize(SizeCounter counter, Task scan)
{
    private readonly Lock _gate = new();
    private long _reserved;

    public SizeCounter Counter => counter;

    public Task Scan => scan;

    /// <summary>Null: not known yet.</summary>
    public long? Bytes => scan.IsCompleted && !counter.IsInvalid ? counter.Bytes : null;

    /// <returns>Null: the write does not fit.</returns>
    public IDisposable? TryReserve(WriteGrowth growth, long maxBytes)
    {
        lock (_gate)
        {
            if (growth.Added > 0 && counter.Bytes + _reserved + growth.Net > maxBytes)
                return null;
            // Not the net growth: concurrent writes may all count on deleting the same key.
            _reserved += growth.Added;
            return new Reservation(this, growth.Added);
        }
    }

    /// <summary>The room for one write. Dispose it once.</summary>
    private sealed class Reservation(TableSize size, long bytes) : IDisposable
    {
        public void Dispose()
        {
            lock (size._gate)
                size._reserved -= bytes;
        }
    }
}
