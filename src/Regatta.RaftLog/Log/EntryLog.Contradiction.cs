namespace Regatta.RaftLog.Log;

// Detects that this log's committed entries differ from the leader's. Only for the DotNext engine; RaftCore has its own check.
internal sealed partial class EntryLog
{
    /// <summary>
    /// Whether a leader's message proves that it lacks a committed entry of this log, or has another one at its index. Every leader has all
    /// committed entries (Raft, Leader Completeness). So a disk has lost synced data: an older copy was restored.
    /// </summary>
    /// <param name="term">The leader's.</param>
    /// <param name="previous">Index of the entry before the first one in the message.</param>
    /// <param name="previousTerm">The term of that entry.</param>
    /// <param name="contents">The entries, as <see cref="ReadContent"/> returns them.</param>
    public bool IsContradictedBy(long term, long previous, long previousTerm, IEnumerable<ReadOnlyMemory<byte>> contents)
    {
        // Entries after the commit index may differ.
        if (previous > Commit)
            return false;
        lock (_gate)
        {
            // A deposed leader may lack newer commits. Checked with the lock held: a new leader may be taking over.
            if (term < _hard.Term)
                return false;
            if (previous >= _hard.SnapshotIndex && previous <= _commit && TermAtCore(previous) != previousTerm)
                return true;
            long index = previous;
            return contents.TakeWhile(_ => ++index <= _commit).Any(content => !Agrees(index, content.Span));
        }
    }

    /// <summary>Compacted entries count as equal.</summary>
    private bool Agrees(long index, ReadOnlySpan<byte> content)
    {
        if (index <= _hard.SnapshotIndex)
            return index < _hard.SnapshotIndex || LogRecord.TermWithoutChecksum(content) == _hard.SnapshotTerm;
        byte[] record = _tail.Contains(index) ? _tail[index].Record : store.ReadEntry(group, index);
        return LogRecord.WithoutChecksum(record).SequenceEqual(content);
    }
}
