namespace Regatta.Platform;

/// <summary>
/// Returns the garbage of a quiet process to the kernel, until it is disposed. The collector alone would keep what it needed under load.
/// </summary>
public sealed class ManagedHeap : IDisposable
{
    // Allocations in one interval. An idle node of a site of three stays below this.
    private const long QuietBytes = 2 << 20;

    private const long LeastGarbageBytes = 4 << 20;

    // The collection stops all threads, for longer with more live objects.
    private const long MostHeapBytes = 64 << 20;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(10);

    private readonly ITimer _timer;
    private long _allocated;
    private long _allocatedAtTrim;

    public ManagedHeap(TimeProvider time) => _timer = time.CreateTimer(_ => TrimIfQuiet(), null, Interval, Interval);

    public void Dispose() => _timer.Dispose();

    private void TrimIfQuiet()
    {
        (long before, _allocated) = (_allocated, GC.GetTotalAllocatedBytes());
        if (_allocated - before > QuietBytes || _allocated - _allocatedAtTrim < LeastGarbageBytes
            || GC.GetTotalMemory(forceFullCollection: false) > MostHeapBytes)
            return;
        _allocatedAtTrim = _allocated;
        GC.Collect(GC.MaxGeneration, GCCollectionMode.Aggressive, blocking: true, compacting: true);
    }
}
