using System.Collections.Immutable;

namespace Regatta.Core.Queries;

/// <summary>
/// The branch (success or failure) that a transaction's compares have selected. As in etcd, nested transactions choose theirs before
/// anything changes.
/// </summary>
internal sealed class TxnBranch
{
    private TxnBranch(bool succeeded, ImmutableArray<TxnOp> operations, TxnBranch[] inner) =>
        (Succeeded, Operations, Inner) = (succeeded, operations, inner);

    public bool Succeeded { get; }

    public ImmutableArray<TxnOp> Operations { get; }

    /// <summary>Of the inner transactions among the operations, in their order.</summary>
    public TxnBranch[] Inner { get; }

    public static TxnBranch Choose(ITableView view, TxnCommand txn)
    {
        bool succeeded = CompareScan.AllHold(view, txn);
        ImmutableArray<TxnOp> operations = succeeded ? txn.Success : txn.Failure;
        return new TxnBranch(
            succeeded, operations, txn.IsEtcd ? [.. operations.OfType<TxnOp.Txn>().Select(inner => Choose(view, inner.Command))] : []);
    }

    /// <summary>Why a transaction of etcd's API cannot be done; null: it can. The result is the same on every node.</summary>
    /// <param name="revision">The table's, before the transaction.</param>
    /// <param name="compacted">See <see cref="CompactCommand"/>.</param>
    public TxnRefusal? Refusal(ITableView view, LeaseIndex leases, long revision, long compacted) =>
        PutRefusal(view, leases) ?? ReadRefusal(revision, compacted);

    /// <summary>In the order of the operations.</summary>
    private TxnRefusal? PutRefusal(ITableView view, LeaseIndex leases)
    {
        int inner = 0;
        foreach (TxnOp operation in Operations)
        {
            TxnRefusal? refusal = operation switch
            {
                TxnOp.Put { NeedsKey: true } put when !view.TryGetHeader(put.Key.Span, out _) => TxnRefusal.KeyNotFound,
                TxnOp.Put { Lease: not 0 and var lease } when !leases.Has(lease) => TxnRefusal.LeaseNotFound,
                TxnOp.Txn => Inner[inner++].PutRefusal(view, leases),
                _ => null,
            };
            if (refusal is not null)
                return refusal;
        }

        return null;
    }

    private TxnRefusal? ReadRefusal(long revision, long compacted)
    {
        int inner = 0;
        foreach (TxnOp operation in Operations)
        {
            TxnRefusal? refusal = operation switch
            {
                TxnOp.Select read => Refusal(read.Selection.Revision, revision, compacted),
                TxnOp.Txn => Inner[inner++].ReadRefusal(revision, compacted),
                _ => null,
            };
            if (refusal is not null)
                return refusal;
        }

        return null;
    }

    // In etcd -1 is "compacted" only after a first compaction.
    private static TxnRefusal? Refusal(long wanted, long revision, long compacted) => wanted == 0 ? null
        : wanted > revision ? TxnRefusal.FutureRevision
        : wanted < (compacted == 0 ? -1 : compacted) ? TxnRefusal.Compacted
        : null;
}
