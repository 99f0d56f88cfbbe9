namespace Regatta.Node.Options;

/// <summary>Fits the default cache and buffer sizes to the memory of the container or machine. See decisions 0065 and 0087.</summary>
public static class MemoryBudgets
{
    // The default sizes are scaled down only if the available memory is below this value. .NET reports 768 MiB in a 1 GiB container,
    // because it reserves a quarter for native memory.
    private const long FullBytes = 768L << 20;
    private const long MiB = 1 << 20;

    // The process's fixed memory overhead. It is subtracted from the available memory when sizing write buffers, but not when sizing
    // caches, because caches matter more on a small node.
    private const long FixedBytes = 48 * MiB;

    // The memory of an idle table. Without a limit on their number, an upstream could invent tables until the node runs out of memory.
    private const long TableBytes = MiB / 2;

    // The size limit for replication messages is never scaled below this value. It is enough for the largest request or result page that a
    // leader site allows by default.
    private const long LeastMessageBytes = 8 * MiB;

    /// <summary>
    /// Scales down the default cache and buffer sizes if the node has less than 1 GiB of memory. No size falls below 1 MiB. Only the
    /// tables' block cache also grows with more memory. Call this before applying the operator's settings, so that those are not scaled.
    /// </summary>
    /// <param name="available">The available memory in bytes; see <see cref="GCMemoryInfo.TotalAvailableMemoryBytes"/>.</param>
    public static NodeOptions Fit(NodeOptions defaults, long available)
    {
        ArgumentNullException.ThrowIfNull(defaults);
        return defaults with
        {
            HeapBytes = available,
            OpenFiles = defaults.OpenFiles with { MaxTablesInMemory = Math.Max(available - FixedBytes, available / 2) / TableBytes },
            ReplicationMaxReceiveBytes = Math.Max(LeastMessageBytes, Share(defaults.ReplicationMaxReceiveBytes, FixedBytes)),
            Groups = defaults.Groups with { ApplyBytes = Share(defaults.Groups.ApplyBytes) },
            Log = defaults.Log with
            {
                WriteBufferBytes = Share(defaults.Log.WriteBufferBytes, FixedBytes),
                BlockCacheBytes = Share(defaults.Log.BlockCacheBytes),
                MaxPendingBytes = Share(defaults.Log.MaxPendingBytes, FixedBytes),
                TailCacheBytes = Share(defaults.Log.TailCacheBytes),
            },
            Storage = defaults.Storage with
            {
                WriteBufferBytes = Share(defaults.Storage.WriteBufferBytes, FixedBytes),
                BlockCacheBytes = Math.Max(1, defaults.Storage.BlockCacheBytes / MiB * available / FullBytes) * MiB,
            },
        };

        long Share(long bytes, long less = 0) =>
            Math.Max(1, bytes / MiB * (Math.Min(available, FullBytes) - less) / (FullBytes - less)) * MiB;
    }
}
