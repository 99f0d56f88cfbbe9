namespace Regatta.Node.Options;

/// <summary>Fits the default sizes of caches and write buffers into a small container or machine. See decision 0065.</summary>
public static class MemoryBudgets
{
    // What .NET reports in a container of 1 GiB: it keeps a quarter for native memory.
    private const long FullBytes = 768L << 20;
    private const long MiB = 1 << 20;

    /// <summary>Shrinks them in proportion below 1 GiB, to no less than 1 MiB each. Apply the operator's settings afterwards.</summary>
    /// <param name="available">See <see cref="GCMemoryInfo.TotalAvailableMemoryBytes"/>.</param>
    public static NodeOptions Fit(NodeOptions defaults, long available)
    {
        ArgumentNullException.ThrowIfNull(defaults);
        return defaults with
        {
            Log = defaults.Log with
            {
                WriteBufferBytes = Share(defaults.Log.WriteBufferBytes),
                BlockCacheBytes = Share(defaults.Log.BlockCacheBytes),
            },
            Storage = defaults.Storage with
            {
                WriteBufferBytes = Share(defaults.Storage.WriteBufferBytes),
                BlockCacheBytes = Share(defaults.Storage.BlockCacheBytes),
            },
        };

        long Share(long bytes) => Math.Max(1, bytes / MiB * Math.Min(available, FullBytes) / FullBytes) * MiB;
    }
}
