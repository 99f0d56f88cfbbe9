using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.Quotas;

/// <summary>Limits write rates on this node, with one leaky bucket per identity. Thread-safe.</summary>
/// <remarks>
/// A rate is in writes or bytes per second. In any <c>t</c> seconds, an identity can use at most <c>rate * (t + 1)</c>, plus one more write
/// of any size. A write that is larger than the per-second limit is therefore accepted, but it delays the next one.
/// </remarks>
internal sealed class WriteRateLimiter(TimeProvider time)
{
    private const double BurstSeconds = 1;
    private const double SweepIntervalSeconds = 60;

    private readonly long _startedAt = time.GetTimestamp();
    private readonly Dictionary<string, LeakyBucket> _buckets = [];
    private readonly Lock _gate = new();
    private double _sweptAtSeconds;

    /// <summary>Earlier usage is forgotten when the configured limit changes.</summary>
    /// <returns>Zero if the write is accepted. Otherwise, how long the client must wait before retrying.</returns>
    public TimeSpan Charge(string identity, RateRecord rate, long bytes)
    {
        lock (_gate)
        {
            double now = time.GetElapsedTime(_startedAt).TotalSeconds;
            if (now - _sweptAtSeconds > SweepIntervalSeconds)
                Sweep(now);
            if (!_buckets.TryGetValue(identity, out LeakyBucket bucket) || bucket.Rate != rate)
                bucket = default;
            double wait = bucket.EmptyAt - now - BurstSeconds;
            if (wait > 0)
                return TimeSpan.FromMilliseconds(Math.Ceiling(wait * 1000));
            _buckets[identity] = new LeakyBucket(
                rate,
                Math.Max(now, bucket.WritesEmptyAt) + DrainSeconds(1, rate.WritesPerSecond),
                Math.Max(now, bucket.BytesEmptyAt) + DrainSeconds(bytes, rate.BytesPerSecond));
            return TimeSpan.Zero;
        }
    }

    private static double DrainSeconds(long amount, long perSecond) => perSecond == 0 ? 0 : (double)amount / perSecond;

    /// <summary>Drops the empty buckets. Otherwise memory would grow with every new identity.</summary>
    private void Sweep(double now)
    {
        _sweptAtSeconds = now;
        foreach ((string identity, LeakyBucket bucket) in _buckets)
        {
            if (bucket.EmptyAt <= now)
                _buckets.Remove(identity);
        }
    }

    /// <summary>The times are in seconds since the limiter was created.</summary>
    private readonly record struct LeakyBucket(RateRecord Rate, double WritesEmptyAt, double BytesEmptyAt)
    {
        public double EmptyAt => Math.Max(WritesEmptyAt, BytesEmptyAt);
    }
}
