namespace Regatta.Platform;

/// <summary>
/// Gives the managed heap a soft limit, and reports when live objects fill two thirds of its hard limit. It checks on request, and then
/// on a thread of its own until the process is quiet again. Thread-safe.
/// </summary>
/// <remarks>See docs/design/limits.md#the-heap.</remarks>
public sealed class HeapMonitor
{
    // What a small container needs beside the heap: RocksDB, TLS, the program's pages, and a child process.
    private const long NativeReserveBytes = 112 << 20;

    // The least growth between two forced collections. It exceeds the usual budget of the young generation.
    private const long MinGrowthBetweenGcsBytes = 16 << 20;

    // The allocation between two checks.
    private const long AllocatedBytesPerPoll = 1 << 20;

    // With this much room, checks on request are enough.
    private const long MinHeadroomBytesToSkipPolling = 4L << 30;

    private const int PollIntervalMs = 5;
    private const int MaxIdlePolls = 100;

    private readonly Lock _gate = new();
    private readonly Action _onOverloaded;
    private readonly long _maxLiveBytes;
    private readonly long _softLimitBytes;
    private readonly long _allowedGrowthBetweenGcsBytes;
    private readonly long _maxGcThresholdBytes;
    private long _gcThresholdBytes;
    private long _allocatedAtLastPoll;
    private bool _isWatching;

    /// <param name="onOverloaded">Called on any thread, and must not block. Called again while the heap keeps growing.</param>
    public HeapMonitor(Action onOverloaded)
    {
        long hardLimit = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes;
        _onOverloaded = onOverloaded;
        _maxLiveBytes = hardLimit / 3 * 2;
        // .NET gives the heap three quarters of its container.
        _gcThresholdBytes = _softLimitBytes = Math.Clamp((hardLimit / 3 * 4) - NativeReserveBytes, hardLimit / 2, _maxLiveBytes);
        _allowedGrowthBetweenGcsBytes = Math.Max(MinGrowthBetweenGcsBytes, hardLimit / 16);
        // A heap that has no room left to grow must still be checked.
        _maxGcThresholdBytes = hardLimit / 8 * 7;
    }

    /// <summary>Checks the heap, unless little was allocated since the last time. Can collect garbage, so hold no lock.</summary>
    /// <returns>Whether it has checked.</returns>
    public bool TryCheckHeap()
    {
        if (GC.GetTotalAllocatedBytes() - Volatile.Read(ref _allocatedAtLastPoll) < AllocatedBytesPerPoll)
            return false;
        lock (_gate)
        {
            long usedBytes = Math.Max(GC.GetTotalMemory(forceFullCollection: false), GC.GetGCMemoryInfo().TotalCommittedBytes);
            if (usedBytes > _gcThresholdBytes)
                ForceFullGc();
            else
                _gcThresholdBytes = Math.Clamp(usedBytes + _allowedGrowthBetweenGcsBytes, _softLimitBytes, _gcThresholdBytes);
            Volatile.Write(ref _allocatedAtLastPoll, GC.GetTotalAllocatedBytes());
            if (!_isWatching && _gcThresholdBytes - usedBytes < MinHeadroomBytesToSkipPolling)
            {
                new Thread(PollUntilIdle) { IsBackground = true, Name = "heap monitor" }.UnsafeStart();
                _isWatching = true;
            }
        }

        return true;
    }

    // A timer would wait behind the very calls that fill the heap. Nor do collections come often enough, if the objects are large.
    private void PollUntilIdle()
    {
        try
        {
#pragma warning disable RS0030 // No event tells that the heap has grown.
            for (int idlePolls = 0; idlePolls < MaxIdlePolls; idlePolls = TryCheckHeap() ? 0 : idlePolls + 1)
                Thread.Sleep(PollIntervalMs);
#pragma warning restore RS0030
        }
        catch (OutOfMemoryException)
        {
            // This must not end the process. The next request starts another thread.
        }

        lock (_gate)
            _isWatching = false;
    }

    private void ForceFullGc()
    {
        IdleHeapTrimmer.Compact();
        GCMemoryInfo heap = GC.GetGCMemoryInfo(GCKind.FullBlocking);
        _gcThresholdBytes = Math.Max(_softLimitBytes, heap.TotalCommittedBytes + _allowedGrowthBetweenGcsBytes);
        if (heap.HeapSizeBytes - heap.FragmentedBytes <= _maxLiveBytes)
            return;
        _gcThresholdBytes = Math.Min(_gcThresholdBytes, _maxGcThresholdBytes);
        _onOverloaded();
    }
}
