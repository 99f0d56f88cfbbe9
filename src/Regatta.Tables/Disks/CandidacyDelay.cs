using Regatta.RaftLog.Engines;

namespace Regatta.Tables.Disks;

/// <summary>
/// Makes a node that is low on disk space wait before it starts a Raft election, so that a node with more space can win first. The wait is
/// limited, because this node may be the only one with a complete log. Thread-safe.
/// </summary>
internal sealed class CandidacyDelay(SiteDisks disks, GroupOptions options, TimeProvider time)
{
    private readonly Lock _gate = new();
    private long? _since;
    private long _last;

    /// <summary>Asked before each election that this node would start.</summary>
    public bool Applies()
    {
        if (!disks.ShouldYield)
            return false;
        long now = time.GetTimestamp();
        lock (_gate)
        {
            // Without a leader, a follower asks once per election timeout. After a longer pause there was a leader in between.
            if (_since is null || time.GetElapsedTime(_last, now) > 2 * options.MaxElectionTimeout)
                _since = now;
            _last = now;
            return time.GetElapsedTime(_since.Value, now) < 3 * options.MaxElectionTimeout;
        }
    }
}
