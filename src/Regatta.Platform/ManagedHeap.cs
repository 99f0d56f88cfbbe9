namespace Regatta.Platform;

/// <summary>
/// Runs a compacting garbage collection when the process is idle, to return unused memory to the operating system. By itself the GC would
/// keep the memory that it needed under load. Dispose it to stop.
/// </summary>
public sealed class ManagedHeap : IDisposable
{
    // The process counts as idle if it allocates at most this many bytes per interval. An idle node in a three-node site stays within this
    // limit.
    private const long QuietBytes = 2 << 20;

    private const long LeastGarbageBytes = 4 << 20;

    // Skip the collection if the heap is larger than this. A collection pauses all threads, and the pause grows with the heap.
    private const long MostHeapBytes = 64 << 20;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(10);

    private readonly ITimer _timer;
    private long _allocated;
    private long _allocatedAtTrim;

    public ManagedHeap(TimeProvider time) => _timer = time.CreateTimer(_ => TrimIfQuiet(), null, Interval, Interval);

    public void Dispose() => _timer.Dispose();

    /// <summary>Collects all garbage, and returns its memory to the operating system. Pauses all threads.</summary>
    public static void Compact() => GC.Collect(GC.MaxGeneration, GCCollectionMode.Aggressive, blocking: true, compacting: true);

    private void TrimIfQuiet()
    {
        (long before, _allocated) = (_allocated, GC.GetTotalAllocatedBytes());
        if (_allocated - before > QuietBytes || _allocated - _allocatedAtTrim < LeastGarbageBytes
            || GC.GetTotalMemory(forceFullCollection: false) > MostHeapBytes)
            return;
        _allocatedAtTrim = _allocated;
        Compact();
    }
}
