namespace Regatta.RaftLog.Log;

// Stores the commit index, so that a node that has crashed applies again what it had applied, without waiting for a leader.
// Invariant while the process runs: applied index <= stored commit index <= commit index. See
// docs/design/failover.md#a-disk-that-went-back.
internal sealed partial class EntryLog
{
    /// <summary>Only the code that applies entries uses it, once the log is open.</summary>
    private long _storedCommitIndex;

    /// <summary>Call this before a committed entry becomes visible to readers. Does not wait for the disk.</summary>
    /// <param name="term">The entry's term.</param>
    /// <exception cref="IOException">The index cannot be stored, so the entry must not be applied.</exception>
    public void StoreCommitIndex(long index, long term)
    {
        // A replay must not lower it.
        if (index <= _storedCommitIndex)
            return;
        store.CommitIndexes.Set(group, new TaggedPosition(index, term));
        _storedCommitIndex = index;
    }

    /// <returns>0 if none is stored for this log.</returns>
    private long LoadCommitIndex()
    {
        if (store.CommitIndexes.Find(group) is not (long index, long term))
            return 0;
        if (index <= _hardState.SnapshotIndex)
            return index;
        if (index <= _lastIndex && TermAtCore(index) == term)
            return index;
        // The entry belongs to a log that was replaced. This log can get an uncommitted entry with the same index and term.
        store.CommitIndexes.Remove(group);
        return 0;
    }
}
