using Regatta.Raft.Core;

namespace Regatta.RaftLog.Log;

// The log operations that LoopConsensus uses. They must not wait for a disk sync, because the consensus loop runs on the same thread that
// performs the syncs. Instead, that thread notifies the loop after each sync.
internal sealed partial class EntryLog
{
    private const int MaxCachedEntryBytes = 256 << 10;

    /// <summary>The first index of each term in the log, as of the time the log was opened.</summary>
    private readonly List<(long First, long Term)> _termRuns = [];

    /// <summary>
    /// Evicting entries as soon as they are applied lets the garbage collector free them in generation 0. The consensus loop rarely needs
    /// them again: it keeps its own record of each entry's term, and reads applied entries only to send them to a lagging follower.
    /// </summary>
    private bool _evictsApplied;

    public bool IsSyncBacklogFull => store.UnsyncedBytesBudget.ReservedBytes >= store.Options.MaxPendingBytes;

    /// <summary>Call after <see cref="Open"/>.</summary>
    /// <param name="initialMembership">The membership to use if the log records none.</param>
    public RaftCore CreateCore(int node, Membership initialMembership, FlowControlOptions options)
    {
        lock (_gate)
        {
            _evictsApplied = true;
            Raft.Core.HardState hardState = new(_hardState.Term, (int)_hardState.Vote);
            Membership membership = MembersAtCore(_hardState.SnapshotIndex)?.Membership ?? initialMembership;
            return new RaftCore(node, hardState, new LogTermIndex(
                _hardState.SnapshotIndex, _hardState.SnapshotTerm, membership, GetHeaders()), _commitIndex, options);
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
            _hardState = _hardState with { Term = term, Vote = vote };
            _vote = vote;
            Volatile.Write(ref _term, term);
            _ = store.Enqueue(LogOp.Put(group, _hardState));
        }
    }

    /// <summary>Appends an entry as the leader, without waiting for the sync.</summary>
    /// <param name="waiters">The callers that wait for the entry's result, or null if there are none.</param>
    public void Propose(long term, ReadOnlyMemory<byte> payload, IProposalWaiters? waiters)
    {
        byte[] record = LogRecord.Create(term, isConfiguration: false, payload.Span);
        store.UnsyncedBytesBudget.ForceReserve(record.Length);
        Append(record, waiters is null ? null : new ProposedEntry(waiters));
    }

    /// <summary>Appends entries from the leader, starting at <paramref name="first"/> and replacing any conflicting ones.</summary>
    /// <param name="records">The records, as created by <see cref="LogRecord.FromWireContent"/>.</param>
    public void Write(long first, byte[][] records)
    {
        long bytes = 0;
        foreach (byte[] record in records)
            bytes += record.Length;
        store.UnsyncedBytesBudget.ForceReserve(bytes);
        _ = AppendFromLeader(records, first);
    }

    /// <summary>Reads an entry in the form in which it is sent to other nodes.</summary>
    public ReadOnlyMemory<byte> ReadContent(long index)
    {
        lock (_gate)
        {
            if (_tailCache.Contains(index))
                return LogRecord.GetWireContent(_tailCache[index].Record);
        }

        return LogRecord.GetWireContent(store.ReadEntry(group, index));
    }

    /// <summary>The entries up to <paramref name="index"/> must already be synced on this node.</summary>
    public void AdvanceCommit(long index)
    {
        lock (_gate)
        {
            if (index <= _commitIndex)
                return;
            Volatile.Write(ref _commitIndex, index);
            EvictCachedEntries();
        }

        OnCommit?.Invoke();
    }

    public void RecordAckToLeader(long term, long index)
    {
        lock (_gate)
            _matchedWithLeader = new IndexInLeaderTerm(term, index);
    }

    public bool CanCompact(long flushedIndex, long retainBytes)
    {
        lock (_gate)
            return _sizes.FindCompactIndex(retainBytes, flushedIndex) > _hardState.SnapshotIndex;
    }

    private IEnumerable<EntryHeader> GetHeaders()
    {
        for (int i = 0; i < _termRuns.Count; i++)
        {
            long end = i + 1 < _termRuns.Count ? _termRuns[i + 1].First : _lastIndex + 1;
            for (long index = _termRuns[i].First; index < end; index++)
                yield return new EntryHeader(
                    _termRuns[i].Term, _memberChanges.Find(change => change.Index == index).Members?.Membership ?? default);
        }
    }
}
