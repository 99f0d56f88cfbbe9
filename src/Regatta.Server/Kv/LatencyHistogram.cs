namespace Regatta.Server.Kv;

/// <summary>Counts durations in logarithmic buckets. Percentiles of up to seven minutes are within 5%. Thread-safe.</summary>
internal sealed class LatencyHistogram
{
    private const int BucketsPerDoubling = 8;

    private readonly long[] _counts = new long[32 * BucketsPerDoubling];

    /// <summary>Returns a percentile of the durations recorded between two snapshots, or null if there were none.</summary>
    public static TimeSpan? Percentile(long[] earlier, long[] later, int percent)
    {
        long total = later.Sum() - earlier.Sum();
        long seen = 0;
        for (int bucket = 0; total > 0; bucket++)
        {
            seen += later[bucket] - earlier[bucket];
            if (100 * seen >= percent * total)
                return new TimeSpan((long)double.Exp2((double)bucket / BucketsPerDoubling));
        }

        return null;
    }

    public void Record(TimeSpan duration)
    {
        int bucket = (int)Math.Round(BucketsPerDoubling * Math.Log2(Math.Max(1, duration.Ticks)));
        Interlocked.Increment(ref _counts[Math.Min(bucket, _counts.Length - 1)]);
    }

    public long[] Snapshot() => [.. _counts];
}
