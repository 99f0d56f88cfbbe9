namespace Regatta.Platform;

/// <summary>
/// Gives the managed heap a soft limit, and reports when live objects fill two thirds of its hard limit. It checks on request, and then
/// on a thread of its own until the process is quiet again. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0082.</remarks>
public sealed class HeapMonitor
{
    // What a small container needs beside the heap: RocksDB, TLS, the program's pages, and a child process.
    private const long NativeBytes = 112 << 20;

    // The least growth between two forced collections. It exceeds the budget of the young generation.
    private const long MinGrowthBytes = 16 << 20;

    // The allocation between two checks.
    private const long PollBytes = 1 << 20;

    // With this much room, checks on request are enough.
    private const long AmpleBytes = 4L << 30;

    private const int WatchIntervalMs = 5;
    private const int QuietIntervals = 100;

    private readonly Lock _gate = new();
    private readonly Action _overloaded;
    private readonly long _maxLiveBytes;
    private readonly long _softLimit;
    private readonly long _growthBytes;
    private readonly long _maxThreshold;
    private long _threshold;
    private long _allocated;
    private bool _isWatching;

    /// <param name="overloaded">Called on any thread, and must not block. Called again while the heap keeps growing.</param>
    public HeapMonitor(Action overloaded)
    {
        long hardLimit = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes;
        _overloaded = overloaded;
        _maxLiveBytes = hardLimit / 3 * 2;
        // .NET gives the heap three quarters of its container.
        _threshold = _softLimit = Math.Clamp((hardLimit / 3 * 4) - NativeBytes, hardLimit / 2, _maxLiveBytes);
        _growthBytes = Math.Max(MinGrowthBytes, hardLimit / 16);
        // A heap that has no room left to grow must still be checked.
        _maxThreshold = hardLimit / 8 * 7;
    }

    /// <summary>Checks the heap, unless little was allocated since the last time. Can collect garbage, so hold no lock.</summary>
    /// <returns>Whether it has checked.</returns>
    public bool Poll()
    {
        if (GC.GetTotalAllocatedBytes() - Volatile.Read(ref _allocated) < PollBytes)
            return false;
        lock (_gate)
        {
            long used = Math.Max(GC.GetTotalMemory(forceFullCollection: false), GC.GetGCMemoryInfo().TotalCommittedBytes);
            if (used > _threshold)
                Collect();
            else
                _threshold = Math.Clamp(used + _growthBytes, _softLimit, _threshold);
            Volatile.Write(ref _allocated, GC.GetTotalAllocatedBytes());
            if (!_isWatching && _threshold - used < AmpleBytes)
            {
                new Thread(Watch) { IsBackground = true, Name = "heap monitor" }.UnsafeStart();
                _isWatching = true;
            }
        }

        return true;
    }

    // A timer would wait behind the very calls that fill the heap. Nor do collections come often enough, if the objects are large.
    private void Watch()
    {
        try
        {
#pragma warning disable RS0030 // No event tells that the heap has grown.
            for (int quiet = 0; quiet < QuietIntervals; quiet = Poll() ? 0 : quiet + 1)
                Thread.Sleep(WatchIntervalMs);
#pragma warning restore RS0030
        }
        catch (OutOfMemoryException)
        {
            // This must not end the process. The next request starts another thread.
        }

        lock (_gate)
            _isWatching = false;
    }

    private void Collect()
    {
        ManagedHeap.Compact();
        GCMemoryInfo heap = GC.GetGCMemoryInfo(GCKind.FullBlocking);
        _threshold = Math.Max(_softLimit, heap.TotalCommittedBytes + _growthBytes);
        if (heap.HeapSizeBytes - heap.FragmentedBytes <= _maxLiveBytes)
            return;
        _threshold = Math.Min(_threshold, _maxThreshold);
        _overloaded();
    }
}
