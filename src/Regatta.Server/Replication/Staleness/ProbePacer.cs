namespace Regatta.Server.Replication.Staleness;

/// <summary>Decides how often a node of a follower site probes its upstream to measure staleness. Not thread-safe.</summary>
/// <remarks>
/// Probes are most of the load that an idle site causes. A node therefore slows down to one probe per second after a period without reads,
/// changes or downstream sites. The staleness that it reports is then higher, but is still a correct upper bound.
/// </remarks>
/// <param name="interval">How often <see cref="IsDue"/> is called, unless a probe takes longer.</param>
internal sealed class ProbePacer(TimeSpan interval, TimeProvider time)
{
    private static readonly TimeSpan IdleTimeout = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan IdleProbeInterval = TimeSpan.FromSeconds(1);

    private long _activeAt = time.GetTimestamp();
    private TimeSpan _timeSinceProbe;
    private long _revisionSum;
    private volatile bool _isIdle;

    /// <summary>The extra staleness caused by probing less often while the node is idle. Can be read from any thread.</summary>
    public TimeSpan ExtraIdleStaleness => _isIdle && interval < IdleProbeInterval ? IdleProbeInterval - interval : TimeSpan.Zero;

    /// <summary>Call this once per interval.</summary>
    /// <param name="wasInDemand">Whether a read or another site has needed staleness information since the last call.</param>
    /// <param name="revisionSum">The sum of all tables' revisions, used to detect changes.</param>
    public bool IsDue(bool wasInDemand, long revisionSum)
    {
        if (wasInDemand || revisionSum != _revisionSum)
            (_activeAt, _revisionSum) = (time.GetTimestamp(), revisionSum);
        _timeSinceProbe += interval;
        _isIdle = time.GetElapsedTime(_activeAt) > IdleTimeout;
        if (_isIdle && _timeSinceProbe + interval <= IdleProbeInterval)
            return false;
        _timeSinceProbe = TimeSpan.Zero;
        return true;
    }
}
