namespace Regatta.RaftLog.Log;

// Detects that this log's committed entries differ from the leader's. Only for the DotNext engine; RaftCore has its own check.
internal sealed partial class EntryLog
{
    /// <summary>
    /// Whether a leader's message conflicts with an entry that is committed in this log. Raft's Leader Completeness rules that out, so a
    /// conflict means that some node has lost synced data, as when an older backup is restored.
    /// </summary>
    /// <param name="term">The leader's term.</param>
    /// <param name="previous">Index of the entry before the first one in the message.</param>
    /// <param name="previousTerm">The term of the entry that precedes the message's entries (prevLogTerm).</param>
    /// <param name="contents">The entries, as <see cref="ReadContent"/> returns them.</param>
    public bool IsContradictedBy(long term, long previous, long previousTerm, IEnumerable<ReadOnlyMemory<byte>> contents)
    {
        // Only committed entries matter here. It is normal in Raft for uncommitted entries to conflict with the leader's.
        if (previous > Commit)
            return false;
        lock (_gate)
        {
            // Ignore a deposed leader, which can legitimately lack newer commits. Check under the lock, because the term can change
            // concurrently.
            if (term < _hard.Term)
                return false;
            if (previous >= _hard.SnapshotIndex && previous <= _commit && TermAtCore(previous) != previousTerm)
                return true;
            long index = previous;
            return contents.TakeWhile(_ => ++index <= _commit).Any(content => !Agrees(index, content.Span));
        }
    }

    /// <summary>Whether this log's entry at the index equals the given one. Compacted entries are assumed to be equal.</summary>
    private bool Agrees(long index, ReadOnlySpan<byte> content)
    {
        if (index <= _hard.SnapshotIndex)
            return index < _hard.SnapshotIndex || LogRecord.TermWithoutChecksum(content) == _hard.SnapshotTerm;
        byte[] record = _tail.Contains(index) ? _tail[index].Record : store.ReadEntry(group, index);
        return LogRecord.WithoutChecksum(record).SequenceEqual(content);
    }
}
