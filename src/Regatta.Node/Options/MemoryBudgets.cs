namespace Regatta.Node.Options;

/// <summary>Fits the default sizes of caches and buffers into a small container or machine. See decision 0065.</summary>
public static class MemoryBudgets
{
    // What .NET reports in a container of 1 GiB: it keeps a quarter for native memory.
    private const long FullBytes = 768L << 20;
    private const long MiB = 1 << 20;

    // The program's fixed memory use. It is taken from the write buffers, because a small node needs its cache more.
    private const long FixedBytes = 48 * MiB;

    // Room for the largest request and page of a leader site with default limits.
    private const long LeastMessageBytes = 8 * MiB;

    /// <summary>Shrinks them in proportion below 1 GiB, to no less than 1 MiB each. Apply the operator's settings afterwards.</summary>
    /// <param name="available">See <see cref="GCMemoryInfo.TotalAvailableMemoryBytes"/>.</param>
    public static NodeOptions Fit(NodeOptions defaults, long available)
    {
        ArgumentNullException.ThrowIfNull(defaults);
        return defaults with
        {
            HeapBytes = available,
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
                BlockCacheBytes = Share(defaults.Storage.BlockCacheBytes),
            },
        };

        long Share(long bytes, long less = 0) =>
            Math.Max(1, bytes / MiB * (Math.Min(available, FullBytes) - less) / (FullBytes - less)) * MiB;
    }
}
