namespace Regatta.RaftLog.Log;

// Handles commit notices, in which the leader announces its commit index between AppendEntries messages. A follower commits up to an index
// once it knows two things: the leader has committed that index, and the follower's log matches that leader's log up to there. It can learn
// them in either order.
internal sealed partial class EntryLog
{
    private IndexInLeaderTerm _leaderCommit;
    private IndexInLeaderTerm _matchedWithLeader;

    public ValueTask OnLeaderCommitAsync(long term, long index) =>
        AdvanceLeaderIndexAsync(ref _leaderCommit, new IndexInLeaderTerm(term, index));

    /// <summary>
    /// Records that the entries up to <paramref name="index"/> are synced on this node and match the log of the given term's leader.
    /// </summary>
    public ValueTask OnMatchedAsync(long term, long index) =>
        AdvanceLeaderIndexAsync(ref _matchedWithLeader, new IndexInLeaderTerm(term, index));

    public long GetAckedIndex(long term)
    {
        lock (_gate)
            return _matchedWithLeader.Term == term ? _matchedWithLeader.Index : 0;
    }

    private ValueTask AdvanceLeaderIndexAsync(ref IndexInLeaderTerm current, IndexInLeaderTerm update)
    {
        long end;
        long term;
        Task syncTask;
        lock (_gate)
        {
            // Normally keep the newer position. But always replace a stored position whose term is above this node's current term, because
            // it would block every update from the current term.
            if (update.CompareTo(current) > 0 || current.Term > _hardState.Term)
                current = update;
            end = Math.Min(_leaderCommit.Index, _matchedWithLeader.Index);
            if (_leaderCommit.Term != _matchedWithLeader.Term || _hardState.Term != _matchedWithLeader.Term || end <= _commitIndex)
                return default;
            term = TermAtCore(end);
            syncTask = GetSyncTaskCore(end);
        }

        return CommitAfterSyncAsync(end, term, syncTask);
    }

    private async ValueTask CommitAfterSyncAsync(long end, long term, Task syncTask) =>
        await CommitDurableAsync(end, term, syncTask, CancellationToken.None).ConfigureAwait(false);

    /// <summary>
    /// A commit or match index, with the term of the leader that it applies to (not the entry's term). Ordered by term, then by index.
    /// </summary>
    private readonly record struct IndexInLeaderTerm(long Term, long Index)
    {
        public int CompareTo(IndexInLeaderTerm other) => Term != other.Term ? Term.CompareTo(other.Term) : Index.CompareTo(other.Index);
    }
}
