namespace Regatta.Server.Kv.Quotas;

/// <summary>
/// A leaky bucket for each identity that has a write rate, on this node. In any <c>t</c> seconds an identity gets at most
/// <c>rate * (t + 1)</c> and one more write. So a write that is larger than the rate passes, too, and delays the next. Thread-safe.
/// </summary>
internal sealed class WriteRates(TimeProvider time)
{
    private const double BurstSeconds = 1;
    private const double SweepSeconds = 60;

    private readonly long _started = time.GetTimestamp();
    private readonly Dictionary<string, Bucket> _buckets = [];
    private readonly Lock _gate = new();
    private double _swept;

    /// <summary>Counts a write, unless the identity is above its rate. A change of the rate empties the bucket.</summary>
    /// <returns>Zero: the write was counted. Otherwise the time until one will be.</returns>
    public TimeSpan Take(string who, RateRecord rate, long bytes)
    {
        lock (_gate)
        {
            double now = time.GetElapsedTime(_started).TotalSeconds;
            if (now - _swept > SweepSeconds)
                Sweep(now);
            if (!_buckets.TryGetValue(who, out Bucket bucket) || bucket.Rate != rate)
                bucket = default;
            if (bucket.EmptyAt - now - BurstSeconds is > 0 and var wait)
                return TimeSpan.FromMilliseconds(Math.Ceiling(wait * 1000));
            _buckets[who] = new Bucket(
                rate,
                Math.Max(now, bucket.WritesEmptyAt) + Seconds(1, rate.WritesPerSecond),
                Math.Max(now, bucket.BytesEmptyAt) + Seconds(bytes, rate.BytesPerSecond));
            return TimeSpan.Zero;
        }
    }

    private static double Seconds(long amount, long perSecond) => perSecond == 0 ? 0 : (double)amount / perSecond;

    /// <summary>Removes empty buckets. This bounds memory, because an identity provider can issue any number of names.</summary>
    private void Sweep(double now)
    {
        _swept = now;
        foreach ((string who, Bucket bucket) in _buckets)
        {
            if (bucket.EmptyAt <= now)
                _buckets.Remove(who);
        }
    }

    /// <summary>When an identity's writes and bytes will have drained, in seconds since the start.</summary>
    private readonly record struct Bucket(RateRecord Rate, double WritesEmptyAt, double BytesEmptyAt)
    {
        public double EmptyAt => Math.Max(WritesEmptyAt, BytesEmptyAt);
    }
}
