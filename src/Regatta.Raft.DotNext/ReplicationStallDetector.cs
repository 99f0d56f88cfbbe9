using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Detects a leader whose replication has stalled: its log is synced, but it commits nothing and sends no AppendEntries. A leader that is
/// still sending does not count as stalled, because it might just be waiting for a follower. Not thread-safe.
/// </summary>
internal sealed class ReplicationStallDetector(EntryLog log, TimeSpan timeout, TimeProvider time)
{
    private long _lastSeenCommitIndex = -1;
    private long _lastSeenBroadcastAt;
    private long _lastProgressAt;

    public bool IsStalled(long broadcastAt)
    {
        long commit = log.CommitIndex;
        bool isWaiting = log.LastIndex > commit && log.GetSyncTask(commit + 1).IsCompletedSuccessfully;
        if (!isWaiting || commit != _lastSeenCommitIndex || broadcastAt != _lastSeenBroadcastAt)
        {
            _lastSeenCommitIndex = isWaiting ? commit : -1;
            _lastSeenBroadcastAt = broadcastAt;
            _lastProgressAt = time.GetTimestamp();
            return false;
        }

        return time.GetElapsedTime(_lastProgressAt) >= timeout;
    }
}
