namespace Regatta.Platform;

/// <summary>
/// Runs a compacting garbage collection when the process is idle, to return unused memory to the operating system. By itself the GC would
/// keep the memory that it needed under load. Dispose it to stop.
/// </summary>
public sealed class IdleHeapTrimmer : IDisposable
{
    // The process counts as idle if it allocates at most this many bytes per interval. An idle node in a three-node site stays within this
    // limit.
    private const long MaxIdleAllocationBytes = 2 << 20;

    private const long MinGarbageBytes = 4 << 20;

    // Skip the collection if the heap is larger than this. A collection pauses all threads, and the pause grows with the heap.
    private const long MaxHeapBytesToTrim = 64 << 20;

    private static readonly TimeSpan IdleCheckInterval = TimeSpan.FromSeconds(10);

    private readonly ITimer _idleCheckTimer;
    private long _allocatedAtLastCheck;
    private long _allocatedAtTrim;

    public IdleHeapTrimmer(TimeProvider time) =>
        _idleCheckTimer = time.CreateTimer(_ => TrimIfIdle(), null, IdleCheckInterval, IdleCheckInterval);

    public void Dispose() => _idleCheckTimer.Dispose();

    /// <summary>Collects all garbage, and returns its memory to the operating system. Pauses all threads.</summary>
    public static void Compact() => GC.Collect(GC.MaxGeneration, GCCollectionMode.Aggressive, blocking: true, compacting: true);

    private void TrimIfIdle()
    {
        (long previous, _allocatedAtLastCheck) = (_allocatedAtLastCheck, GC.GetTotalAllocatedBytes());
        if (_allocatedAtLastCheck - previous > MaxIdleAllocationBytes || _allocatedAtLastCheck - _allocatedAtTrim < MinGarbageBytes
            || GC.GetTotalMemory(forceFullCollection: false) > MaxHeapBytesToTrim)
            return;
        _allocatedAtTrim = _allocatedAtLastCheck;
        Compact();
    }
}
