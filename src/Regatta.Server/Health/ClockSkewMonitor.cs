using Regatta.Core;

namespace Regatta.Server.Health;

/// <summary>Compares this node's time of day with that of the site's other nodes and of its upstream. Thread-safe.</summary>
/// <remarks>
/// The other clock is read between a request and its reply, so each reply bounds the offset. The estimate is the smallest skew within
/// those bounds, and stays until a reply contradicts it. A slow reply therefore neither raises nor clears a finding, nor changes its text.
/// </remarks>
internal sealed class ClockSkewMonitor(TimeProvider time)
{
    /// <summary>Stands for the upstream site where a node id is expected. Node ids begin at 1.</summary>
    public const long UpstreamPseudoNodeId = 0;

    private const double HysteresisSeconds = 1;

    // What history breaks tolerate. Matches the alert rule RegattaClockSkew.
    private const double ToleranceSeconds = RevisionClock.MaxSkewRevisions / RevisionClock.RevisionsPerSecond;

    private static readonly TimeSpan EstimateTtl = TimeSpan.FromSeconds(30);

    private readonly Lock _gate = new();
    private readonly Dictionary<long, (double Seconds, long Timestamp)> _offsetsByNode = [];

    /// <summary>The largest current skew in either direction, or 0 if none is known.</summary>
    public double LargestSkewSeconds
    {
        get
        {
            lock (_gate)
                return _offsetsByNode.Keys.Select(node => Math.Abs(GetOffsetSeconds(node))).DefaultIfEmpty().Max();
        }
    }

    /// <summary>Records the time of day in a reply that has just arrived.</summary>
    /// <param name="sentAt">The timestamp from before the request was sent.</param>
    public void Record(long node, long sentAt, long unixMilliseconds)
    {
        // min <= our clock - their clock <= max. The round trip is measured last, so that a pause of this thread only widens the bounds.
        double max = (time.GetUtcNow().ToUnixTimeMilliseconds() - (double)unixMilliseconds) / 1000;
        double min = max - time.GetElapsedTime(sentAt).TotalSeconds;
        lock (_gate)
        {
            double estimate = GetOffsetSeconds(node);
            bool isConfirmed = estimate >= min - HysteresisSeconds && estimate <= max + HysteresisSeconds;
            _offsetsByNode[node] = (isConfirmed ? estimate : Math.Clamp(0, min, max), time.GetTimestamp());
        }
    }

    /// <summary>Describes this node's clock relative to another, such as "3 hours ahead of". Null if the skew is tolerable.</summary>
    public string? Describe(long node)
    {
        double offset;
        lock (_gate)
            offset = GetOffsetSeconds(node);
        double seconds = Math.Abs(offset);
        if (seconds <= ToleranceSeconds)
            return null;
        (long unitSeconds, string unit) = seconds switch
        {
            < 2 * TimeSpan.SecondsPerMinute => (1, "seconds"),
            < 2 * TimeSpan.SecondsPerHour => (TimeSpan.SecondsPerMinute, "minutes"),
            < 2 * TimeSpan.SecondsPerDay => (TimeSpan.SecondsPerHour, "hours"),
            _ => (TimeSpan.SecondsPerDay, "days"),
        };
        return $"{seconds / unitSeconds:0} {unit} {(offset > 0 ? "ahead of" : "behind")}";
    }

    private double GetOffsetSeconds(long node) =>
        _offsetsByNode.TryGetValue(node, out var offset) && time.GetElapsedTime(offset.Timestamp) < EstimateTtl ? offset.Seconds : 0;
}
