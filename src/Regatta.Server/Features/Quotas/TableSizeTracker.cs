using Regatta.Core;

namespace Regatta.Server.Features.Quotas;

/// <summary>Tracks one table's size on this node, and how much of its quota is reserved for writes in flight. Thread-safe.</summary>
/// <param name="scan">
/// The task that adds the table's existing data to <c>counter</c>. It completes when the count is exact or the counter has been
/// invalidated, and never faults.
/// </param>
internal sealed class TableSizeTracker(TableSizeCounter counter, Task scan)
{
    private readonly Lock _gate = new();
    private long _reservedBytes;

    public TableSizeCounter Counter => counter;

    public Task InitialScan => scan;

    /// <summary>The table's size in bytes, or null if it is not known yet.</summary>
    public long? Bytes => scan.IsCompleted && !counter.IsInvalid ? counter.Bytes : null;

    /// <returns>The reservation, or null if the write would exceed the quota.</returns>
    public IDisposable? TryReserve(WriteGrowth growth, long maxBytes)
    {
        lock (_gate)
        {
            if (growth.AddedBytes > 0 && counter.Bytes + _reservedBytes + growth.NetBytes > maxBytes)
                return null;
            // Do not subtract the bytes that the write frees from its reservation. Two concurrent writes that delete the same key would
            // both get credit for space that is freed only once.
            _reservedBytes += growth.AddedBytes;
            return new QuotaReservation(this, growth.AddedBytes);
        }
    }

    /// <summary>Quota space reserved for one write in flight. Must be disposed exactly once.</summary>
    private sealed class QuotaReservation(TableSizeTracker size, long bytes) : IDisposable
    {
        public void Dispose()
        {
            lock (size._gate)
                size._reservedBytes -= bytes;
        }
    }
}
