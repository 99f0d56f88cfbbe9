namespace Regatta.Server.Sites.Staleness;

/// <summary>
/// Decides when a follower node probes (asks its upstream for freshness watermarks). Probes are most of the load that an idle site causes,
/// so a node that has had no reads, changes or followers for a while slows down to one per second. Its staleness bound stays correct, but
/// is less tight. Not thread-safe.
/// </summary>
/// <param name="interval">How often <see cref="IsDue"/> is called.</param>
internal sealed class ProbePace(TimeSpan interval)
{
    private static readonly TimeSpan IdleAfter = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan IdleInterval = TimeSpan.FromSeconds(1);

    private TimeSpan _unused;
    private TimeSpan _sinceProbe;
    private long _revisions;
    private volatile bool _isIdle;

    /// <summary>The extra staleness caused by probing less often while the node is idle. Can be read from any thread.</summary>
    public TimeSpan Slack => _isIdle && interval < IdleInterval ? IdleInterval - interval : TimeSpan.Zero;

    /// <param name="wasInDemand">Something has needed watermarks since the last call.</param>
    /// <param name="revisions">The sum of all tables' revisions.</param>
    public bool IsDue(bool wasInDemand, long revisions)
    {
        _unused = wasInDemand || revisions != _revisions ? TimeSpan.Zero : _unused + interval;
        _revisions = revisions;
        _sinceProbe += interval;
        _isIdle = _unused > IdleAfter;
        if (_isIdle && _sinceProbe + interval <= IdleInterval)
            return false;
        _sinceProbe = TimeSpan.Zero;
        return true;
    }
}
