namespace Regatta.Node.Options;

/// <summary>
/// Fits the default cache and buffer sizes to the memory of the container or machine. See docs/design/architecture.md#the-runtime and
/// docs/design/storage.md#reads-of-large-tables.
/// </summary>
public static class MemoryBudgets
{
    // The default sizes are scaled down only if the available memory is below this value. .NET reports 768 MiB in a 1 GiB container,
    // because it reserves a quarter for native memory.
    private const long ReferenceMemoryBytes = 768L << 20;
    private const long MiB = 1 << 20;

    // The process's fixed memory overhead. It is subtracted from the available memory when sizing write buffers, but not when sizing
    // caches, because caches matter more on a small node.
    private const long ProcessOverheadBytes = 48 * MiB;

    // The memory of an idle table. Without a limit on their number, an upstream could invent tables until the node runs out of memory.
    private const long MemoryBytesPerIdleTable = MiB / 2;

    // The most that a watch queues for a slow client. All watches together get half of the heap.
    private const long MemoryBytesPerWatch = 16 << 10;

    // The size limit for replication messages is never scaled below this value. It is enough for the largest request or result page that a
    // leader site allows by default.
    private const long MinReplicationMessageBytes = 8 * MiB;

    /// <summary>
    /// Scales down the default cache and buffer sizes if the node has less than 1 GiB of memory. No size falls below 1 MiB. Only the
    /// tables' block cache also grows with more memory. Call this before applying the operator's settings, so that those are not scaled.
    /// </summary>
    /// <param name="available">The available memory in bytes; see <see cref="GCMemoryInfo.TotalAvailableMemoryBytes"/>.</param>
    public static NodeOptions ScaleToMemory(NodeOptions defaults, long available)
    {
        ArgumentNullException.ThrowIfNull(defaults);
        return defaults with
        {
            HeapBytes = available,
            MaxWatches = Math.Min(defaults.MaxWatches, available / 2 / MemoryBytesPerWatch),
            OpenFiles = defaults.OpenFiles with
            {
                MaxTablesFittingMemory = Math.Max(available - ProcessOverheadBytes, available / 2) / MemoryBytesPerIdleTable,
            },
            ReplicationMaxReceiveBytes =
                Math.Max(MinReplicationMessageBytes, Scale(defaults.ReplicationMaxReceiveBytes, ProcessOverheadBytes)),
            Groups = defaults.Groups with { MaxApplyBatchBytes = Scale(defaults.Groups.MaxApplyBatchBytes) },
            Log = defaults.Log with
            {
                WriteBufferBytes = Scale(defaults.Log.WriteBufferBytes, ProcessOverheadBytes),
                BlockCacheBytes = Scale(defaults.Log.BlockCacheBytes),
                MaxPendingBytes = Scale(defaults.Log.MaxPendingBytes, ProcessOverheadBytes),
                TailCacheBytes = Scale(defaults.Log.TailCacheBytes),
            },
            Storage = defaults.Storage with
            {
                WriteBufferBytes = Scale(defaults.Storage.WriteBufferBytes, ProcessOverheadBytes),
                BlockCacheBytes = Math.Max(1, defaults.Storage.BlockCacheBytes / MiB * available / ReferenceMemoryBytes) * MiB,
            },
        };

        long Scale(long bytes, long overhead = 0) =>
            Math.Max(1, bytes / MiB * (Math.Min(available, ReferenceMemoryBytes) - overhead) / (ReferenceMemoryBytes - overhead)) * MiB;
    }
}
