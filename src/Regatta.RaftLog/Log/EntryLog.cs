using System.Diagnostics;

namespace Regatta.RaftLog.Log;

/// <summary>
/// The Raft log of one group on this node, persisted in <see cref="RaftLogStore"/>. The first and last index, term, vote and newest entries
/// are also kept in memory. Changes are made under <see cref="_gate"/>, and reach the disk in the same order. Thread-safe.
/// </summary>
internal sealed partial class EntryLog(RaftLogStore store, long group)
{
    private readonly Lock _gate = new();
    private readonly LogTailCache _tailCache = new();
    private readonly LogSizeEstimator _sizes = new();

    /// <summary>
    /// The latest hard state, which might not be synced yet. Raft reads <see cref="_term"/> and <see cref="_vote"/> instead, which
    /// SetTermAsync updates only after the sync.
    /// </summary>
    private HardState _hardState;

    private long _vote;
    private long _term;
    private long _lastIndex;
    private long _commitIndex;

    /// <summary>The reason why the group has stopped applying entries, or null while it is running.</summary>
    private string? _applyStoppedReason;

    /// <summary>Called whenever the commit index advances. No locks are held during the call. Set this before using the log.</summary>
    public Action? OnCommit { get; set; }

    public long Group => group;

    /// <summary>The trace of Raft events, or null if tracing is off.</summary>
    public RaftEventTrace? Trace => store.Trace;

    public long Term => Volatile.Read(ref _term);

    public long LastIndex => Volatile.Read(ref _lastIndex);

    public long CommitIndex => Volatile.Read(ref _commitIndex);

    /// <summary>Index and term of the last entry that was compacted.</summary>
    public (long Index, long Term) Snapshot
    {
        get
        {
            lock (_gate)
                return (_hardState.SnapshotIndex, _hardState.SnapshotTerm);
        }
    }

    public LogBounds Bounds
    {
        get
        {
            lock (_gate)
                return new LogBounds(_hardState.SnapshotIndex + 1, _lastIndex, _commitIndex, _sizes.Bytes);
        }
    }

    public bool CanVoteFor(long candidate)
    {
        lock (_gate)
            return _vote == 0 || _vote == candidate;
    }

    /// <returns>Null if the term has changed.</returns>
    public (long LastIndex, long CommitIndex)? GetIndexesInTerm(long term)
    {
        // An unchanged term proves that no other leader has modified the log.
        lock (_gate)
            return _hardState.Term == term ? (_lastIndex, _commitIndex) : null;
    }

    public bool IsUpToDate(long lastIndex, long lastTerm)
    {
        lock (_gate)
        {
            long term = TermAtCore(_lastIndex);
            return lastTerm > term || (lastTerm == term && lastIndex >= _lastIndex);
        }
    }

    /// <summary>The new values become visible, and the task completes, once they are synced.</summary>
    public async ValueTask<HardState> SetTermAsync(Func<HardState, HardState> change)
    {
        HardState next;
        Task syncTask;
        lock (_gate)
        {
            next = change(_hardState);
            if (next.Term < _hardState.Term)
                throw new InvalidOperationException($"Group {group}: the term would go back from {_hardState.Term} to {next.Term}.");
            _hardState = next;
            syncTask = store.Enqueue(LogOp.Put(group, next));
        }

        // This wait is not cancellable, because the queued change reaches the disk anyway, and the visible term and vote must match it.
        await syncTask.ConfigureAwait(false);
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

    /// <summary>If the entry is no longer cached in memory, the task is already complete.</summary>
    public Task GetSyncTask(long index)
    {
        lock (_gate)
            return GetSyncTaskCore(index);
    }

    /// <summary>
    /// Waits until the entries up to <c>end</c> are synced on this node, then advances the commit index to <c>end</c>. The wait is needed
    /// because the DotNext engine counts the leader towards a quorum before the leader has synced.
    /// </summary>
    /// <returns>The number of entries that this call committed.</returns>
    public async ValueTask<long> CommitAsync(long end, CancellationToken cancellationToken)
    {
        long term;
        Task syncTask;
        lock (_gate)
        {
            end = Math.Min(end, _lastIndex);
            if (end <= _commitIndex)
                return 0;
            term = TermAtCore(end);
            syncTask = GetSyncTaskCore(end);
        }

        return await CommitDurableAsync(end, term, syncTask, cancellationToken).ConfigureAwait(false);
    }

    private async ValueTask<long> CommitDurableAsync(long end, long term, Task syncTask, CancellationToken cancellationToken)
    {
        if (!syncTask.IsCompletedSuccessfully)
            await syncTask.WaitAsync(cancellationToken).ConfigureAwait(false);
        long count = CommitThrough(end, term, out List<ProposedEntry>? committed);
        if (count == 0)
            return 0;
        OnCommit?.Invoke();
        foreach (ProposedEntry entry in committed ?? [])
            entry.Waiters.OnCommitted();
        return count;
    }

    /// <summary>Lets the proposals of applied entries be garbage collected.</summary>
    public void DetachProposals(long from, long to)
    {
        lock (_gate)
        {
            for (long index = Math.Max(from, _tailCache.FirstIndex); index <= Math.Min(to, _tailCache.LastIndex); index++)
            {
                if (_tailCache[index].Proposal is not null)
                    _tailCache.DetachProposal(index);
            }

            // Evict the applied entries, but keep the last one for term lookups. If that one is large, evict it too, because an idle table
            // would hold it in memory indefinitely.
            if (_evictsApplied)
                _tailCache.EvictThrough(_tailCache.Contains(to) && _tailCache[to].Record.Length > MaxCachedEntryBytes ? to : to - 1);
        }
    }

    /// <summary>
    /// Reports an unknown outcome for all pending writes, including any appended later. Called when the group stops applying entries.
    /// </summary>
    public void AbandonProposals(string reason)
    {
        lock (_gate)
            _applyStoppedReason = reason;
        foreach (ProposedEntry entry in TakeProposals())
            entry.Waiters.OnOutcomeUnknown(reason);
    }

    /// <summary>
    /// Removes and returns the proposals that have not been applied, so that their callers can be told that the outcome is unknown.
    /// </summary>
    public List<ProposedEntry> TakeProposals(bool uncommittedOnly = false)
    {
        List<ProposedEntry> proposals = [];
        lock (_gate)
        {
            for (long index = uncommittedOnly ? Math.Max(_tailCache.FirstIndex, _commitIndex + 1) : _tailCache.FirstIndex;
                index <= _tailCache.LastIndex; index++)
            {
                if (_tailCache[index].Proposal is not { } proposal)
                    continue;
                proposals.Add(proposal);
                _tailCache.DetachProposal(index);
            }
        }

        return proposals;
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
    /// <param name="flushedIndex">
    /// The index of the last entry that the table has flushed. The caller must read it from the table's files, because a value that is too
    /// high would lose entries permanently.
    /// </param>
    public Task CompactAsync(long flushedIndex, long retainBytes)
    {
        lock (_gate)
        {
            if (flushedIndex > _commitIndex)
                throw new InvalidOperationException(
                    $"Group {group}: compacting up to {flushedIndex} would pass the commit index {_commitIndex}.");
            long compactIndex = _sizes.FindCompactIndex(retainBytes, flushedIndex);
            if (compactIndex <= _hardState.SnapshotIndex)
                return Task.CompletedTask;
            long from = _hardState.SnapshotIndex + 1;
            _hardState = _hardState with { SnapshotIndex = compactIndex, SnapshotTerm = TermAtCore(compactIndex) };
            SetSnapshotMembers(compactIndex, MembersAtCore(compactIndex));
            _tailCache.EvictThrough(compactIndex);
            _sizes.Compact(compactIndex);
            return store.Enqueue(LogOp.Delete(group, from, compactIndex), LogOp.Put(group, _hardState));
        }
    }

    private long CommitThrough(long end, long term, out List<ProposedEntry>? committed)
    {
        committed = null;
        lock (_gate)
        {
            // A new leader may have replaced the entry while we waited for its sync.
            if (end > _lastIndex || TermAtCore(end) != term)
                return 0;
            long count = end - _commitIndex;
            if (count <= 0)
                return 0;
            for (long index = Math.Max(_commitIndex + 1, _tailCache.FirstIndex); index <= end; index++)
            {
                if (_tailCache[index].Proposal is { } proposal)
                    (committed ??= []).Add(proposal);
            }

            Trace?.RecordCommitted(group, end);
            Volatile.Write(ref _commitIndex, end);
            EvictCachedEntries();
            return count;
        }
    }

    /// <summary>
    /// Evicts the oldest committed entries until the cache fits its size limit. Stops early at an entry whose proposer is still waiting for
    /// the result. There are only a few such entries.
    /// </summary>
    private void EvictCachedEntries()
    {
        while (_tailCache.Bytes > store.Options.TailCacheBytes && _tailCache.FirstIndex <= _commitIndex
            && _tailCache[_tailCache.FirstIndex].Proposal is null)
            _tailCache.EvictFirst();
    }

    private Task GetSyncTaskCore(long index) => _tailCache.Contains(index) ? _tailCache[index].SyncTask : Task.CompletedTask;

    private long TermAtCore(long index)
    {
        Debug.Assert(
            index >= _hardState.SnapshotIndex && index <= _lastIndex, "The term of an entry that is not in the log was asked for.");
        if (index == _hardState.SnapshotIndex)
            return _hardState.SnapshotTerm;
        return _tailCache.Contains(index) ? _tailCache[index].Term : LogRecord.ReadTerm(store.ReadEntry(group, index));
    }
}

/// <param name="FirstIndex">Index of the first entry that is not compacted.</param>
/// <param name="Bytes">Size of the log's entries, accurate to about 64 KiB.</param>
internal readonly record struct LogBounds(long FirstIndex, long LastIndex, long CommitIndex, long Bytes);
