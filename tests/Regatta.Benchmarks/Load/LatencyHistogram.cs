using System.Numerics;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// Latencies in buckets whose width grows with the value, with an error below 0.8 %. Not thread-safe: one per connection.
/// </summary>
internal sealed class LatencyHistogram
{
    private const int PrecisionBits = 7;
    private const int BucketsPerPower = 1 << PrecisionBits;

    private readonly long[] _counts = new long[(64 - PrecisionBits + 1) * BucketsPerPower];
    private long _max;

    public long Count { get; private set; }

    public double MaxMs => _max / 1e6;

    public void Add(TimeSpan latency)
    {
        long nanoseconds = (long)latency.TotalNanoseconds;
        int shift = Math.Max(0, 63 - PrecisionBits - BitOperations.LeadingZeroCount((ulong)nanoseconds | 1));
        _counts[(shift * BucketsPerPower) + (int)(nanoseconds >> shift)]++;
        Count++;
        _max = Math.Max(_max, nanoseconds);
    }

    public void Add(LatencyHistogram other)
    {
        for (int i = 0; i < _counts.Length; i++)
            _counts[i] += other._counts[i];
        Count += other.Count;
        _max = Math.Max(_max, other._max);
    }

    /// <returns>0 when there is none.</returns>
    public double PercentileMs(double quantile)
    {
        long rank = (long)Math.Ceiling(quantile * Count);
        long seen = 0;
        for (int i = 0; i < _counts.Length && Count > 0; i++)
        {
            seen += _counts[i];
            if (seen < rank)
                continue;
            int shift = Math.Max(0, (i / BucketsPerPower) - 1);
            return Math.Min((long)(i - (shift * BucketsPerPower)) << shift, _max) / 1e6;
        }

        return 0;
    }
}
