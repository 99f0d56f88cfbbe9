using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Detects a leader whose replication has stalled: its log is synced, but it commits nothing and sends no AppendEntries. A leader that is
/// still sending does not count as stalled, because it might just be waiting for a follower. Not thread-safe.
/// </summary>
internal sealed class StallDetector(EntryLog log, TimeSpan patience, TimeProvider time)
{
    private long _commit = -1;
    private long _broadcast;
    private long _since;

    /// <summary>
    /// Whether a synced entry has been waiting to commit for at least <c>patience</c>, with no commit or broadcast in that time.
    /// </summary>
    /// <param name="broadcast">The timestamp of the leader's last AppendEntries broadcast.</param>
    public bool IsStalled(long broadcast)
    {
        long commit = log.Commit;
        bool isWaiting = log.Last > commit && log.DurableAt(commit + 1).IsCompletedSuccessfully;
        if (!isWaiting || commit != _commit || broadcast != _broadcast)
        {
            _commit = isWaiting ? commit : -1;
            _broadcast = broadcast;
            _since = time.GetTimestamp();
            return false;
        }

        return time.GetElapsedTime(_since) >= patience;
    }
}
