using Regatta.Raft.Core;

namespace Regatta.RaftLog.Log;

// The log operations that LoopConsensus uses. They must not wait for a disk sync, because the consensus loop runs on the same thread that
// performs the syncs. Instead, that thread notifies the loop after each sync.
internal sealed partial class EntryLog
{
    private const int KeptEntryBytes = 256 << 10;

    /// <summary>The first index of each term in the log, as of the time the log was opened.</summary>
    private readonly List<(long First, long Term)> _terms = [];

    /// <summary>
    /// Whether to evict entries from memory as soon as they are applied, so that the garbage collector frees them in generation 0. The
    /// consensus loop rarely needs them again: it keeps its own record of each entry's term, and reads applied entries only to send them to
    /// a lagging follower.
    /// </summary>
    private bool _dropsApplied;

    /// <summary>
    /// Whether the total size of the node's unsynced entries has reached its limit, in which case new proposals should wait.
    /// </summary>
    public bool IsBacklogged => store.Budget.Taken >= store.Options.MaxPendingBytes;

    /// <summary>Creates the group's Raft core from this log. Call after <see cref="Open"/>.</summary>
    /// <param name="founding">The membership to use if the log records none.</param>
    public RaftCore NewCore(int node, Membership founding, CoreOptions options)
    {
        lock (_gate)
        {
            _dropsApplied = true;
            Raft.Core.HardState hard = new(_hard.Term, (int)_hard.Vote);
            Membership first = MembersAtCore(_hard.SnapshotIndex)?.Membership ?? founding;
            return new RaftCore(node, hard, new LogIndex(_hard.SnapshotIndex, _hard.SnapshotTerm, first, Headers()), _commit, options);
        }
    }

    /// <summary>
    /// Sets the term and vote, and queues them for writing. It is safe to use them before the sync, because the consensus loop sends no
    /// messages until then.
    /// </summary>
    public void WriteHardState(long term, long vote)
    {
        lock (_gate)
        {
            _hard = _hard with { Term = term, Vote = vote };
            _vote = vote;
            Volatile.Write(ref _term, term);
            _ = store.Enqueue(LogOp.Put(group, _hard));
        }
    }

    /// <summary>Appends an entry as the leader, without waiting for the sync.</summary>
    /// <param name="waiters">The callers that wait for the entry's result, or null if there are none.</param>
    public void Propose(long term, ReadOnlyMemory<byte> payload, IProposalWaiters? waiters)
    {
        byte[] record = LogRecord.New(term, isConfiguration: false, payload.Span);
        store.Budget.Take(record.Length);
        Append(record, waiters is null ? null : new ProposedEntry(waiters));
    }

    /// <summary>Appends entries from the leader, starting at <paramref name="first"/> and replacing any conflicting ones.</summary>
    /// <param name="records">The records, as created by <see cref="LogRecord.FromContent"/>.</param>
    public void Write(long first, byte[][] records)
    {
        long bytes = 0;
        foreach (byte[] record in records)
            bytes += record.Length;
        store.Budget.Take(bytes);
        _ = AppendFromLeader(records, first);
    }

    /// <summary>Reads an entry in the form in which it is sent to other nodes.</summary>
    public ReadOnlyMemory<byte> ReadContent(long index)
    {
        lock (_gate)
        {
            if (_tail.Contains(index))
                return LogRecord.Content(_tail[index].Record);
        }

        return LogRecord.Content(store.ReadEntry(group, index));
    }

    /// <summary>Advances the commit index to <paramref name="index"/>. The entries up to it must already be synced on this node.</summary>
    public void AdvanceCommit(long index)
    {
        lock (_gate)
        {
            if (index <= _commit)
                return;
            Volatile.Write(ref _commit, index);
            Evict();
        }

        OnCommit?.Invoke();
    }

    /// <summary>Records the index up to which this node has acknowledged entries to the leader of the given term.</summary>
    public void NoteMatched(long term, long index)
    {
        lock (_gate)
            _matched = new Position(term, index);
    }

    /// <summary>Whether <see cref="CompactAsync"/> would delete anything.</summary>
    public bool CanCompact(long flushed, long retainBytes)
    {
        lock (_gate)
            return _sizes.IndexLeaving(retainBytes, flushed) > _hard.SnapshotIndex;
    }

    private IEnumerable<EntryHeader> Headers()
    {
        for (int i = 0; i < _terms.Count; i++)
        {
            long end = i + 1 < _terms.Count ? _terms[i + 1].First : _last + 1;
            for (long index = _terms[i].First; index < end; index++)
                yield return new EntryHeader(_terms[i].Term, _members.Find(change => change.Index == index).Members?.Membership ?? default);
        }
    }
}
