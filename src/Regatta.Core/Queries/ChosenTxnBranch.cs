using System.Collections.Immutable;

namespace Regatta.Core.Queries;

/// <summary>
/// The success or failure branch that a transaction's compares have selected. As in etcd, the branches of nested transactions are also
/// selected before any operation runs.
/// </summary>
internal sealed class ChosenTxnBranch
{
    private ChosenTxnBranch(bool succeeded, ImmutableArray<TxnOp> operations, ChosenTxnBranch[] nestedBranches) =>
        (Succeeded, Operations, NestedBranches) = (succeeded, operations, nestedBranches);

    public bool Succeeded { get; }

    public ImmutableArray<TxnOp> Operations { get; }

    /// <summary>The chosen branch of each nested transaction, in the order of the operations.</summary>
    public ChosenTxnBranch[] NestedBranches { get; }

    public static ChosenTxnBranch Choose(ITableView view, TxnCommand txn) => Of(view, txn, TxnCompareEvaluator.Evaluate(view, txn));

    /// <param name="succeeded">The outcome of the transaction's own compares.</param>
    public static ChosenTxnBranch Of(ITableView view, TxnCommand txn, bool succeeded)
    {
        ImmutableArray<TxnOp> operations = succeeded ? txn.Success : txn.Failure;
        return new ChosenTxnBranch(
            succeeded, operations, txn.IsEtcd ? [.. operations.OfType<TxnOp.Txn>().Select(inner => Choose(view, inner.Command))] : []);
    }

    /// <summary>Returns why an etcd transaction must be refused, or null if it can run. The result is the same on every node.</summary>
    /// <param name="revision">The table's revision before the transaction.</param>
    /// <param name="compactRevision">Reads before this revision are refused as compacted.</param>
    public TxnRefusal? Validate(ITableView view, LeaseIndex leases, long revision, long compactRevision) =>
        ValidatePuts(view, leases) ?? ValidateReads(revision, compactRevision);

    private TxnRefusal? ValidatePuts(ITableView view, LeaseIndex leases)
    {
        int nestedIndex = 0;
        foreach (TxnOp operation in Operations)
        {
            TxnRefusal? refusal = operation switch
            {
                TxnOp.Put { RequiresExistingKey: true } put when !view.TryGetHeader(put.Key.Span, out _) => TxnRefusal.KeyNotFound,
                TxnOp.Put { LeaseId: not 0 and var lease } when !leases.Contains(lease) => TxnRefusal.LeaseNotFound,
                TxnOp.Txn => NestedBranches[nestedIndex++].ValidatePuts(view, leases),
                _ => null,
            };
            if (refusal is not null)
                return refusal;
        }

        return null;
    }

    /// <inheritdoc cref="Validate"/>
    public TxnRefusal? ValidateReads(long revision, long compactRevision)
    {
        int nestedIndex = 0;
        foreach (TxnOp operation in Operations)
        {
            TxnRefusal? refusal = operation switch
            {
                TxnOp.Select read => ValidateRevision(read.Selection.Revision, revision, compactRevision),
                TxnOp.Txn => NestedBranches[nestedIndex++].ValidateReads(revision, compactRevision),
                _ => null,
            };
            if (refusal is not null)
                return refusal;
        }

        return null;
    }

    // As in etcd, a read at revision -1 fails as compacted only if the table has been compacted at least once.
    private static TxnRefusal? ValidateRevision(long readRevision, long revision, long compactRevision)
    {
        if (readRevision == 0)
            return null;
        if (readRevision > revision)
            return TxnRefusal.FutureRevision;
        if (readRevision < (compactRevision == 0 ? -1 : compactRevision))
            return TxnRefusal.Compacted;
        return null;
    }
}
