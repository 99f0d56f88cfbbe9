namespace Regatta.RaftLog.Log;

// Handles commit notices, in which the leader announces its commit index between AppendEntries messages. A follower commits up to an index
// once it knows two things: the leader has committed that index, and the follower's log matches that leader's log up to there. It can learn
// them in either order.
internal sealed partial class EntryLog
{
    private Position _leaderCommit;
    private Position _matched;

    /// <summary>Records that the leader of the given term has committed up to <paramref name="index"/>.</summary>
    public ValueTask OnLeaderCommitAsync(long term, long index) => LearnAsync(ref _leaderCommit, new Position(term, index));

    /// <summary>
    /// Records that the entries up to <paramref name="index"/> are synced on this node and match the log of the given term's leader.
    /// </summary>
    public ValueTask OnMatchedAsync(long term, long index) => LearnAsync(ref _matched, new Position(term, index));

    /// <summary>Returns the last index that this node has acknowledged to the leader of the given term, or 0 if none.</summary>
    public long MatchedIn(long term)
    {
        lock (_gate)
            return _matched.Term == term ? _matched.Index : 0;
    }

    private ValueTask LearnAsync(ref Position known, Position news)
    {
        long end;
        long term;
        Task durable;
        lock (_gate)
        {
            // Normally keep the newer position. But always replace a stored position whose term is above this node's current term, because
            // it would block every update from the current term.
            if (news.CompareTo(known) > 0 || known.Term > _hard.Term)
                known = news;
            end = Math.Min(_leaderCommit.Index, _matched.Index);
            if (_leaderCommit.Term != _matched.Term || _hard.Term != _matched.Term || end <= _commit)
                return default;
            term = TermAtCore(end);
            durable = DurableAtCore(end);
        }

        return FinishAsync(end, term, durable);
    }

    private async ValueTask FinishAsync(long end, long term, Task durable) =>
        await CommitDurableAsync(end, term, durable, CancellationToken.None).ConfigureAwait(false);

    /// <summary>
    /// A commit or match index, with the term of the leader that it applies to (not the entry's term). Ordered by term, then by index.
    /// </summary>
    private readonly record struct Position(long Term, long Index)
    {
        public int CompareTo(Position other) => Term != other.Term ? Term.CompareTo(other.Term) : Index.CompareTo(other.Index);
    }
}
