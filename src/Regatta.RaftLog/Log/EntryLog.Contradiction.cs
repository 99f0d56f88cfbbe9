namespace Regatta.RaftLog.Log;

// Detects that this log's committed entries differ from the leader's. Only for the DotNext engine; RaftCore has its own check.
internal sealed partial class EntryLog
{
    /// <summary>
    /// Whether a leader's message conflicts with an entry that is committed in this log. Raft's Leader Completeness rules that out, so a
    /// conflict means that some node has lost synced data, as when an older backup is restored.
    /// </summary>
    /// <param name="term">The leader's term.</param>
    /// <param name="contents">The entries, as <see cref="ReadContent"/> returns them.</param>
    public bool ConflictsWithCommitted(long term, long prevIndex, long prevTerm, IEnumerable<ReadOnlyMemory<byte>> contents)
    {
        // Only committed entries matter here. It is normal in Raft for uncommitted entries to conflict with the leader's.
        if (prevIndex > CommitIndex)
            return false;
        lock (_gate)
        {
            // Ignore a deposed leader, which can legitimately lack newer commits. Check under the lock, because the term can change
            // concurrently.
            if (term < _hardState.Term)
                return false;
            if (prevIndex >= _hardState.SnapshotIndex && prevIndex <= _commitIndex && TermAtCore(prevIndex) != prevTerm)
                return true;
            long index = prevIndex;
            return contents.TakeWhile(_ => ++index <= _commitIndex).Any(content => !EntryMatches(index, content.Span));
        }
    }

    /// <summary>Whether this log's entry at the index equals the given one. Compacted entries are assumed to be equal.</summary>
    private bool EntryMatches(long index, ReadOnlySpan<byte> content)
    {
        if (index <= _hardState.SnapshotIndex)
            return index < _hardState.SnapshotIndex || LogRecord.ReadTermFromContent(content) == _hardState.SnapshotTerm;
        byte[] record = _tailCache.Contains(index) ? _tailCache[index].Record : store.ReadEntry(group, index);
        return LogRecord.WithoutChecksum(record).SequenceEqual(content);
    }
}
