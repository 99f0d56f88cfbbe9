namespace Regatta.RaftLog.Log;

// Advances a follower's commit index from the commit notices that the leader sends between AppendEntries messages. The follower commits an
// index once it knows that the leader has committed it, and that its own log matches that leader's up to the index. It can learn these two
// facts in either order.
internal sealed partial class EntryLog
{
    private Position _leaderCommit;
    private Position _matched;

    /// <summary>Records that the leader of the given term has committed up to <paramref name="index"/>.</summary>
    public ValueTask OnLeaderCommitAsync(long term, long index) => LearnAsync(ref _leaderCommit, new Position(term, index));

    /// <summary>Records that this log is synced, and matches the log of the given term's leader, up to <paramref name="index"/>.</summary>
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
            // Keep the newer position. But always replace a stored position whose term this node has not reached, because it would make all
            // later notices look outdated.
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
