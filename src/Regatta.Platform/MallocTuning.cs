using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>
/// Tunes glibc's malloc so that memory goes back to the kernel after RocksDB frees it. Applies to the whole process. Thread-safe.
/// </summary>
public static partial class MallocTuning
{
    private const int TrimThresholdOption = -1;
    private const int MmapThresholdOption = -3;
    private const int ArenaMaxOption = -8;

    /// <summary>
    /// If .NET has less memory than this, malloc is tuned for a small heap, at the cost of more page faults and lock contention in RocksDB.
    /// </summary>
    private const long SmallMachineBytes = 384L << 20;

    /// <summary>
    /// The allocation size from which malloc uses mmap on small machines. It equals RocksDB's memtable block size, so that freed blocks can
    /// go straight back to the kernel.
    /// </summary>
    private const int SmallMachineMmapThreshold = 32 << 10;

    /// <summary>
    /// The normal mmap threshold. SST blocks and small memtables stay below it, while allocations for large values exceed it.
    /// </summary>
    private const int DefaultMmapThreshold = 128 << 10;

    /// <summary>
    /// With this much memory, malloc reuses the blocks of large values until the next trim. Mapping new pages for each of them took a
    /// quarter of a put of 1 MB.
    /// </summary>
    private const long LargeMachineBytes = 1536L << 20;

    /// <summary>Above the default limit of a value.</summary>
    private const int LargeMachineMmapThreshold = 4 << 20;

    /// <summary>How much free memory an arena keeps between trims on large machines. That is two memtables of the Raft log.</summary>
    private const int LargeMachineTrimThreshold = 32 << 20;

    private static readonly TimeSpan TrimInterval = TimeSpan.FromMinutes(1);
    private static readonly Lazy<ITimer?> TrimTimer = new(Start);

    /// <summary>
    /// Tunes malloc and starts trimming its heap periodically. Idempotent. Call it early, because threads keep the malloc arenas that they
    /// already use.
    /// </summary>
    public static void Configure() => _ = TrimTimer.Value;

    private static ITimer? Start()
    {
        if (!OperatingSystem.IsLinux())
            return null;
        long memoryBytes = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes;
        (bool isSmall, bool isLarge) = (memoryBytes < SmallMachineBytes, memoryBytes >= LargeMachineBytes);
        try
        {
            // Pin the mmap threshold. By default, glibc raises it to the size of the largest freed block, which wasted 400 MB when storing
            // 1 MB values.
            _ = SetOption(MmapThresholdOption, memoryBytes switch
            {
                < SmallMachineBytes => SmallMachineMmapThreshold,
                < LargeMachineBytes => DefaultMmapThreshold,
                _ => LargeMachineMmapThreshold,
            });
            if (isLarge)
                _ = SetOption(TrimThresholdOption, LargeMachineTrimThreshold);
            // Use one malloc arena on small machines, because arenas do not share free memory. With several arenas, we measured that half
            // the heap was unused while 20 tables were catching up.
            if (isSmall)
                _ = SetOption(ArenaMaxOption, 1);
            // Trim periodically, because each malloc arena stays at its peak size. Without this, 38 % of the heap was unused after 45
            // minutes with 100 tables.
            _ = Trim(0);
            return TimeProvider.System.CreateTimer(static state => _ = Trim(0), null, TrimInterval, TrimInterval);
        }
        catch (EntryPointNotFoundException)
        {
            // C libraries other than glibc lack mallopt and malloc_trim.
            return null;
        }
    }

    [LibraryImport("libc", EntryPoint = "mallopt")]
    private static partial int SetOption(int parameter, int value);

    [LibraryImport("libc", EntryPoint = "malloc_trim")]
    private static partial int Trim(nuint padding);
}
