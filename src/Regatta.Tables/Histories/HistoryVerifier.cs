using Regatta.Core;
using Regatta.Tables.Proposals;

namespace Regatta.Tables.Histories;

/// <summary>
/// Answers another node's divergence check, normally on the Raft leader: is that node's applied state of a table part of this node's
/// history? Thread-safe.
/// </summary>
/// <param name="isLeaderIn">Returns whether this node is the leader in the given term.</param>
/// <param name="barrier">Confirms leadership with a quorum, and completes when everything committed before is applied here.</param>
/// <param name="getLastInstallIndex">
/// Returns the index of the last Raft entry that installed a snapshot. States before that index cannot be compared.
/// </param>
internal sealed class HistoryVerifier(ITableStore store, Func<long, bool> isLeaderIn, ReadBarrier barrier, Func<long> getLastInstallIndex)
{
    public async ValueTask<HistoryVerdict> VerifyAsync(HistoryPoint point, CancellationToken cancellationToken)
    {
        if (point.Term == 0)
            return Compare(store.Applied, point);
        if (!isLeaderIn(point.Term) || point.Index < getLastInstallIndex())
            return HistoryVerdict.Unknown;
        AppliedState local = store.Applied;
        if (local.Index < point.Index)
        {
            // The follower has applied more entries than this leader. Use a read barrier to wait until the leader has applied all committed
            // entries. If it is still behind then, the histories have diverged.
            if (!(await barrier.WaitAsync(cancellationToken).ConfigureAwait(false)).Succeeded || !isLeaderIn(point.Term))
                return HistoryVerdict.Unknown;
            local = store.Applied;
            if (local.Index < point.Index)
                return HistoryVerdict.Different;
        }

        return local.Index == point.Index && local.Revision != point.Revision ? HistoryVerdict.Different : Compare(local, point);
    }

    private HistoryVerdict Compare(in AppliedState local, in HistoryPoint point)
    {
        if (point.Revision > local.Revision)
            return HistoryVerdict.Different;
        ChainHashLookup read = store.ReadChainHash(point.Revision);
        if (!read.Found)
            return HistoryVerdict.Unknown;
        return read.Chain == point.Chain ? HistoryVerdict.Matches : HistoryVerdict.Different;
    }
}
