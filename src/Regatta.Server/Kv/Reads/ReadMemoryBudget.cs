namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Limits the memory of the records that unfinished reads have collected. Above the limit only one read continues at a time, so they hold
/// about the limit plus one result. Thread-safe.
/// </summary>
internal sealed class ReadMemoryBudget(long maxBytes)
{
    private long _reservedBytes;

    private long MaxBytes => maxBytes;

    private SemaphoreSlim OverLimitSlot { get; } = new(1);

    /// <summary>The share of one read: what its time slices have allocated. Not thread-safe.</summary>
    public sealed class ReadMemoryReservation(ReadMemoryBudget budget) : IDisposable
    {
        private long _bytes;
        private bool _hasOverLimitSlot;

        public bool MustWait => !_hasOverLimitSlot && Volatile.Read(ref budget._reservedBytes) > budget.MaxBytes;

        public async Task WaitAsync(CancellationToken cancellationToken)
        {
            await budget.OverLimitSlot.WaitAsync(cancellationToken);
            _hasOverLimitSlot = true;
        }

        public bool RunAndChargeSlice(Func<long, bool> advance, long units)
        {
            long allocatedBefore = GC.GetAllocatedBytesForCurrentThread();
            if (advance(units))
                return true;
            // One read alone never exceeds the limit. Otherwise the garbage of a long scan would hold up all others.
            long addedBytes = Math.Min(GC.GetAllocatedBytesForCurrentThread() - allocatedBefore, (budget.MaxBytes / 4 * 3) - _bytes);
            _bytes += addedBytes;
            Interlocked.Add(ref budget._reservedBytes, addedBytes);
            return false;
        }

        public void Discard()
        {
            if (_bytes > 0)
                Interlocked.Add(ref budget._reservedBytes, -_bytes);
            _bytes = 0;
        }

        public void Dispose()
        {
            Discard();
            if (_hasOverLimitSlot)
                budget.OverLimitSlot.Release();
        }
    }
}
