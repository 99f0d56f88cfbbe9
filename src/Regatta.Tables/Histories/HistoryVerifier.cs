using Regatta.Core;
using Regatta.Tables.Proposals;

namespace Regatta.Tables.Histories;

/// <summary>
/// Answers another node's divergence check, normally on the Raft leader: is that node's applied state of a table part of this node's
/// history? Thread-safe.
/// </summary>
/// <param name="leads">Returns whether this node is the leader in the given term.</param>
/// <param name="barrier">Confirms leadership with a quorum, and completes when everything committed before is applied here.</param>
/// <param name="installed">
/// Returns the index of the last Raft entry that installed a snapshot. States before that index cannot be compared.
/// </param>
internal sealed class HistoryVerifier(ITableStore store, Func<long, bool> leads, ReadBarrier barrier, Func<long> installed)
{
    public async ValueTask<HistoryVerdict> VerifyAsync(HistoryPoint point, CancellationToken cancellationToken)
    {
        if (point.Term == 0)
            return Compare(store.Applied, point);
        if (!leads(point.Term) || point.Index < installed())
            return HistoryVerdict.Unknown;
        AppliedState here = store.Applied;
        if (here.Index < point.Index)
        {
            // The follower has applied more entries than this leader. Use a read barrier to wait until the leader has applied all committed
            // entries. If it is still behind then, the histories have diverged.
            if (!(await barrier.WaitAsync(cancellationToken).ConfigureAwait(false)).Succeeded || !leads(point.Term))
                return HistoryVerdict.Unknown;
            here = store.Applied;
            if (here.Index < point.Index)
                return HistoryVerdict.Different;
        }

        return here.Index == point.Index && here.Revision != point.Revision ? HistoryVerdict.Different : Compare(here, point);
    }

    private HistoryVerdict Compare(in AppliedState here, in HistoryPoint point)
    {
        if (point.Revision > here.Revision)
            return HistoryVerdict.Different;
        ChainRead read = store.ReadChain(point.Revision);
        if (!read.Found)
            return HistoryVerdict.Unknown;
        return read.Chain == point.Chain ? HistoryVerdict.Same : HistoryVerdict.Different;
    }
}
