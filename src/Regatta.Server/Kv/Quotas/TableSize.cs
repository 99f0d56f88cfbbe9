using Regatta.Core;

namespace Regatta.Server.Kv.Quotas;

/// <summary>Tracks one table's size on this node, and how much of its quota is reserved for writes in flight. Thread-safe.</summary>
/// <param name="scan">
/// The task that adds the table's existing data to <c>counter</c>. It completes when the count is exact or the counter has been
/// invalidated, and never faults.
/// </param>
internal sealed class TableSize(SizeCounter counter, Task scan)
{
    private readonly Lock _gate = new();
    private long _reserved;

    public SizeCounter Counter => counter;

    public Task Scan => scan;

    /// <summary>The table's size in bytes, or null if it is not known yet.</summary>
    public long? Bytes => scan.IsCompleted && !counter.IsInvalid ? counter.Bytes : null;

    /// <summary>Reserves part of the table's quota for a write in flight.</summary>
    /// <returns>The reservation, or null if the write would exceed the quota.</returns>
    public IDisposable? TryReserve(WriteGrowth growth, long maxBytes)
    {
        lock (_gate)
        {
            if (growth.Added > 0 && counter.Bytes + _reserved + growth.Net > maxBytes)
                return null;
            // Do not subtract the bytes that the write frees from its reservation. Two concurrent writes that delete the same key would
            // both get credit for space that is freed only once.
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
