using Regatta.Raft.Core;

namespace Regatta.RaftLog.Log;

// Operations for LoopConsensus. They return without waiting for the sync: the loop runs on the log's writer thread and knows when it ends.
internal sealed partial class EntryLog
{
    private const int KeptEntryBytes = 256 << 10;

    /// <summary>Terms and the first index of each, as the log was when it was opened.</summary>
    private readonly List<(long First, long Term)> _terms = [];

    /// <summary>
    /// Applied entries leave the memory at once, before they survive a garbage collection. The loop has sent them already, except to a node
    /// that lags, and it knows their terms.
    /// </summary>
    private bool _dropsApplied;

    /// <summary>Too many bytes are waiting for a sync: no entry should be proposed now.</summary>
    public bool IsBacklogged => store.Budget.Taken >= store.Options.MaxPendingBytes;

    /// <summary>The consensus of a group that starts with this log. After <see cref="Open"/>.</summary>
    /// <param name="founding">The members, until the log names others.</param>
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

    /// <summary>Queues term and vote. They are visible at once: nothing is sent before they are synced.</summary>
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

    /// <summary>Queues an entry of this leader.</summary>
    /// <param name="waiters">Its callers; null: nobody waits for it.</param>
    public void Propose(long term, ReadOnlyMemory<byte> payload, IProposalWaiters? waiters)
    {
        byte[] record = LogRecord.New(term, isConfiguration: false, payload.Span);
        store.Budget.Take(record.Length);
        Append(record, waiters is null ? null : new ProposedEntry(waiters));
    }

    /// <summary>Queues entries of a leader, in place of what the log had from <paramref name="first"/> on.</summary>
    /// <param name="records">From <see cref="LogRecord.FromContent"/>.</param>
    public void Write(long first, byte[][] records)
    {
        long bytes = 0;
        foreach (byte[] record in records)
            bytes += record.Length;
        store.Budget.Take(bytes);
        _ = AppendFromLeader(records, first);
    }

    /// <summary>An entry as it is sent to other nodes.</summary>
    public ReadOnlyMemory<byte> ReadContent(long index)
    {
        lock (_gate)
        {
            if (_tail.Contains(index))
                return LogRecord.Content(_tail[index].Record);
        }

        return LogRecord.Content(store.ReadEntry(group, index));
    }

    /// <summary>Entries up to <paramref name="index"/> are committed, and synced here.</summary>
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

    /// <summary>This node has acknowledged to the leader of that term that its log matches up to there.</summary>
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
