using System.Collections.Immutable;

namespace Regatta.Core.Queries;

/// <summary>
/// The success or failure branch that a transaction's compares have selected. As in etcd, the branches of nested transactions are also
/// selected before any operation runs.
/// </summary>
internal sealed class TxnBranch
{
    private TxnBranch(bool succeeded, ImmutableArray<TxnOp> operations, TxnBranch[] inner) =>
        (Succeeded, Operations, Inner) = (succeeded, operations, inner);

    public bool Succeeded { get; }

    public ImmutableArray<TxnOp> Operations { get; }

    /// <summary>The chosen branch of each nested transaction, in the order of the operations.</summary>
    public TxnBranch[] Inner { get; }

    public static TxnBranch Choose(ITableView view, TxnCommand txn)
    {
        bool succeeded = CompareScan.AllHold(view, txn);
        ImmutableArray<TxnOp> operations = succeeded ? txn.Success : txn.Failure;
        return new TxnBranch(
            succeeded, operations, txn.IsEtcd ? [.. operations.OfType<TxnOp.Txn>().Select(inner => Choose(view, inner.Command))] : []);
    }

    /// <summary>Returns why an etcd transaction must be refused, or null if it can run. The result is the same on every node.</summary>
    /// <param name="revision">The table's revision before the transaction.</param>
    /// <param name="compacted">Reads before this revision are refused as compacted.</param>
    public TxnRefusal? Refusal(ITableView view, LeaseIndex leases, long revision, long compacted) =>
        PutRefusal(view, leases) ?? ReadRefusal(revision, compacted);

    /// <summary>
    /// Returns the error for the first invalid put, or null if all are valid. A put is invalid if its lease does not exist, or if it may
    /// only update an existing key and that key does not exist.
    /// </summary>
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

    // As in etcd, a read at revision -1 fails as compacted only if the table has been compacted at least once.
    private static TxnRefusal? Refusal(long wanted, long revision, long compacted) => wanted == 0 ? null
        : wanted > revision ? TxnRefusal.FutureRevision
        : wanted < (compacted == 0 ? -1 : compacted) ? TxnRefusal.Compacted
        : null;
}
