using Regatta.RaftLog.Engines;

namespace Regatta.Tables.Disks;

/// <summary>
/// Makes a node that is low on disk space wait before it starts a Raft election, so that a node with more space can win first. The wait is
/// limited, because this node may be the only one with a complete log. Thread-safe.
/// </summary>
internal sealed class LowDiskElectionDelay(SiteDiskTracker disks, GroupOptions options, TimeProvider time)
{
    private readonly Lock _gate = new();
    private long? _delayStartedAt;
    private long _lastElectionAttemptAt;

    /// <summary>Called each time the node is about to become a candidate.</summary>
    public bool ShouldDefer()
    {
        if (!disks.ShouldYieldLeadership)
            return false;
        long now = time.GetTimestamp();
        lock (_gate)
        {
            // A follower without a leader calls this once per election timeout. A longer interval means that the group had a leader in
            // between, so the delay starts over.
            if (_delayStartedAt is null || time.GetElapsedTime(_lastElectionAttemptAt, now) > 2 * options.MaxElectionTimeout)
                _delayStartedAt = now;
            _lastElectionAttemptAt = now;
            return time.GetElapsedTime(_delayStartedAt.Value, now) < 3 * options.MaxElectionTimeout;
        }
    }
}
