using System.Diagnostics;

namespace Regatta.RaftLog.Log;

/// <summary>
/// The Raft log of one group on this node, persisted in <see cref="RaftLogStore"/>. The first and last index, term, vote and newest entries
/// are also kept in memory. Changes are made under <see cref="_gate"/>, and reach the disk in the same order. Thread-safe.
/// </summary>
internal sealed partial class EntryLog(RaftLogStore store, long group)
{
    private readonly Lock _gate = new();
    private readonly LogTail _tail = new();
    private readonly LogSizes _sizes = new();

    /// <summary>
    /// The latest hard state, which might not be synced yet. Raft reads <see cref="_term"/> and <see cref="_vote"/> instead, which
    /// SetTermAsync updates only after the sync.
    /// </summary>
    private HardState _hard;

    private long _vote;
    private long _term;
    private long _last;
    private long _commit;

    /// <summary>The reason why the group has stopped applying entries, or null while it is running.</summary>
    private string? _abandoned;

    /// <summary>Called whenever the commit index advances. No locks are held during the call. Set this before using the log.</summary>
    public Action? OnCommit { get; set; }

    public long Group => group;

    /// <summary>The trace of Raft events, or null if tracing is off.</summary>
    public GroupTrace? Trace => store.Trace;

    public long Term => Volatile.Read(ref _term);

    public long Last => Volatile.Read(ref _last);

    public long Commit => Volatile.Read(ref _commit);

    /// <summary>Index and term of the last entry that was compacted.</summary>
    public (long Index, long Term) Snapshot
    {
        get
        {
            lock (_gate)
                return (_hard.SnapshotIndex, _hard.SnapshotTerm);
        }
    }

    public LogBounds Bounds
    {
        get
        {
            lock (_gate)
                return new LogBounds(_hard.SnapshotIndex + 1, _last, _commit, _sizes.Bytes);
        }
    }

    /// <summary>Whether this node has either not voted in the current term, or has already voted for the given candidate.</summary>
    public bool MayVoteFor(long candidate)
    {
        lock (_gate)
            return _vote == 0 || _vote == candidate;
    }

    /// <summary>Returns the last index and the commit index, provided that the given term is still the current one.</summary>
    /// <returns>Null if the term has changed.</returns>
    public (long Last, long Commit)? EndIn(long term)
    {
        // An unchanged term proves that no other leader has modified the log.
        lock (_gate)
            return _hard.Term == term ? (_last, _commit) : null;
    }

    /// <summary>
    /// Whether a candidate's log, given by its last index and term, is at least as up to date as this log (Raft's election restriction).
    /// </summary>
    public bool IsUpToDate(long lastIndex, long lastTerm)
    {
        lock (_gate)
        {
            long term = TermAtCore(_last);
            return lastTerm > term || (lastTerm == term && lastIndex >= _last);
        }
    }

    /// <summary>Changes the term and vote. The new values become visible, and the task completes, once they are synced.</summary>
    public async ValueTask<HardState> SetTermAsync(Func<HardState, HardState> change)
    {
        HardState next;
        Task durable;
        lock (_gate)
        {
            next = change(_hard);
            if (next.Term < _hard.Term)
                throw new InvalidOperationException($"Group {group}: the term would go back from {_hard.Term} to {next.Term}.");
            _hard = next;
            durable = store.Enqueue(LogOp.Put(group, next));
        }

        // This wait is not cancellable, because the queued change reaches the disk anyway, and the visible term and vote must match it.
        await durable.ConfigureAwait(false);
        lock (_gate)
        {
            if (next.Term >= _term)
            {
                _vote = next.Vote;
                Volatile.Write(ref _term, next.Term);
            }
        }

        return next;
    }

    /// <summary>
    /// Returns a task that completes when the entry at the given index is synced. If the entry is no longer cached in memory, the task is
    /// already complete.
    /// </summary>
    public Task DurableAt(long index)
    {
        lock (_gate)
            return DurableAtCore(index);
    }

    /// <summary>
    /// Waits until the entries up to <c>end</c> are synced on this node, then advances the commit index to <c>end</c>. The wait is needed
    /// because the DotNext engine counts the leader towards a quorum before the leader has synced.
    /// </summary>
    /// <returns>The number of entries that this call committed.</returns>
    public async ValueTask<long> CommitAsync(long end, CancellationToken cancellationToken)
    {
        long term;
        Task durable;
        lock (_gate)
        {
            end = Math.Min(end, _last);
            if (end <= _commit)
                return 0;
            term = TermAtCore(end);
            durable = DurableAtCore(end);
        }

        return await CommitDurableAsync(end, term, durable, cancellationToken).ConfigureAwait(false);
    }

    private async ValueTask<long> CommitDurableAsync(long end, long term, Task durable, CancellationToken cancellationToken)
    {
        if (!durable.IsCompletedSuccessfully)
            await durable.WaitAsync(cancellationToken).ConfigureAwait(false);
        long count = Advance(end, term, out List<ProposedEntry>? committed);
        if (count == 0)
            return 0;
        OnCommit?.Invoke();
        foreach (ProposedEntry entry in committed ?? [])
            entry.Waiters.Committed();
        return count;
    }

    /// <summary>
    /// Detaches the proposals from the applied entries in the given index range, so that the proposals can be garbage collected.
    /// </summary>
    public void ForgetProposals(long from, long to)
    {
        lock (_gate)
        {
            for (long index = Math.Max(from, _tail.First); index <= Math.Min(to, _tail.Last); index++)
            {
                if (_tail[index].Proposal is not null)
                    _tail.ForgetProposal(index);
            }

            // Evict the applied entries, but keep the last one for term lookups. If that one is large, evict it too, because an idle table
            // would hold it in memory indefinitely.
            if (_dropsApplied)
                _tail.DropThrough(_tail.Contains(to) && _tail[to].Record.Length > KeptEntryBytes ? to : to - 1);
        }
    }

    /// <summary>
    /// Reports an unknown outcome for all pending writes, including any appended later. Called when the group stops applying entries.
    /// </summary>
    public void Abandon(string reason)
    {
        lock (_gate)
            _abandoned = reason;
        foreach (ProposedEntry entry in TakeProposals())
            entry.Waiters.Lost(reason);
    }

    /// <summary>
    /// Removes and returns the proposals that have not been applied, so that their callers can be told that the outcome is unknown.
    /// </summary>
    /// <param name="uncommitted">If true, takes only the proposals that are not committed yet.</param>
    public List<ProposedEntry> TakeProposals(bool uncommitted = false)
    {
        List<ProposedEntry> taken = [];
        lock (_gate)
        {
            for (long index = uncommitted ? Math.Max(_tail.First, _commit + 1) : _tail.First; index <= _tail.Last; index++)
            {
                if (_tail[index].Proposal is not { } proposal)
                    continue;
                taken.Add(proposal);
                _tail.ForgetProposal(index);
            }
        }

        return taken;
    }

    /// <summary>
    /// Returns the approximate size in bytes of the entries after <paramref name="index"/>. Returns 0 only if there are none.
    /// </summary>
    public long BytesAfter(long index)
    {
        lock (_gate)
            return _sizes.BytesAfter(index);
    }

    /// <summary>
    /// Deletes the log entries whose effects the table has flushed to disk. Keeps the newest <paramref name="retainBytes"/> bytes of those
    /// entries, so that lagging followers can catch up without a snapshot. Completes when the deletion is synced.
    /// </summary>
    /// <param name="flushed">
    /// The index of the last entry that the table has flushed. The caller must read it from the table's files, because a value that is too
    /// high would lose entries permanently.
    /// </param>
    public Task CompactAsync(long flushed, long retainBytes)
    {
        lock (_gate)
        {
            if (flushed > _commit)
                throw new InvalidOperationException($"Group {group}: compacting up to {flushed} would pass the commit index {_commit}.");
            long through = _sizes.IndexLeaving(retainBytes, flushed);
            if (through <= _hard.SnapshotIndex)
                return Task.CompletedTask;
            long from = _hard.SnapshotIndex + 1;
            _hard = _hard with { SnapshotIndex = through, SnapshotTerm = TermAtCore(through) };
            SetFirstMembers(through, MembersAtCore(through));
            _tail.DropThrough(through);
            _sizes.Compact(through);
            return store.Enqueue(LogOp.Delete(group, from, through), LogOp.Put(group, _hard));
        }
    }

    private long Advance(long end, long term, out List<ProposedEntry>? committed)
    {
        committed = null;
        lock (_gate)
        {
            // A new leader may have replaced the entry while we waited for its sync.
            if (end > _last || TermAtCore(end) != term)
                return 0;
            long count = end - _commit;
            if (count <= 0)
                return 0;
            for (long index = Math.Max(_commit + 1, _tail.First); index <= end; index++)
            {
                if (_tail[index].Proposal is { } proposal)
                    (committed ??= []).Add(proposal);
            }

            Trace?.Committed(group, end);
            Volatile.Write(ref _commit, end);
            Evict();
            return count;
        }
    }

    /// <summary>
    /// Evicts the oldest committed entries until the cache fits its size limit. Stops early at an entry whose proposer is still waiting for
    /// the result. There are only a few such entries.
    /// </summary>
    private void Evict()
    {
        while (_tail.Bytes > store.Options.TailCacheBytes && _tail.First <= _commit && _tail[_tail.First].Proposal is null)
            _tail.DropFirst();
    }

    private Task DurableAtCore(long index) => _tail.Contains(index) ? _tail[index].Durable : Task.CompletedTask;

    private long TermAtCore(long index)
    {
        Debug.Assert(index >= _hard.SnapshotIndex && index <= _last, "The term of an entry that is not in the log was asked for.");
        if (index == _hard.SnapshotIndex)
            return _hard.SnapshotTerm;
        return _tail.Contains(index) ? _tail[index].Term : LogRecord.Term(store.ReadEntry(group, index));
    }
}

/// <summary>The first, last and commit index of a group's Raft log, and its size.</summary>
/// <param name="First">Index of the first entry that is not compacted.</param>
/// <param name="Bytes">Size of the log's entries, accurate to about 64 KiB.</param>
internal readonly record struct LogBounds(long First, long Last, long Commit, long Bytes);
