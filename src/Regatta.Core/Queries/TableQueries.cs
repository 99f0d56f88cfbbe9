namespace Regatta.Core.Queries;

/// <summary>Executes range queries and read-only transactions in one call, without pausing. Pure functions of the table view.</summary>
public static class TableQueries
{
    /// <summary>
    /// Returns the first page of a range query. Use <see cref="RangeReader"/> to read all pages or to read incrementally.
    /// </summary>
    public static RangePage Range(ITableView view, RangeQuery query, int pageBytes)
    {
        using var reader = new RangeReader(view, query, pageBytes);
        reader.Advance(long.MaxValue);
        return reader.Take();
    }

    /// <summary>The answer to a query for a single key that was read without a view.</summary>
    /// <param name="read">Must have the value unless the query only needs keys or a count.</param>
    public static RangePage Point(in PointRead read, RangeQuery query)
    {
        using var view = new PointView(read);
        return Range(view, query, PageSize.Default);
    }

    /// <summary>Executes a read-only transaction in one call. Use <see cref="TxnReader"/> to execute it incrementally.</summary>
    /// <exception cref="ArgumentException">The transaction writes; it must be proposed.</exception>
    public static TxnResult Evaluate(ITableView view, TxnCommand txn, int pageBytes)
    {
        using var reader = new TxnReader(view, txn, pageBytes);
        reader.Advance(long.MaxValue);
        return reader.Take();
    }

    /// <summary>Answers a read-only transaction of etcd's API: a <see cref="TxnResult"/> or <see cref="TxnRefusedResult"/>.</summary>
    /// <exception cref="ArgumentException">The transaction writes; it must be proposed.</exception>
    /// <param name="compacted">Reads before this revision are refused as compacted.</param>
    public static CommandResult EvaluateEtcd(ITableView view, TxnCommand txn, long compacted)
    {
        ArgumentNullException.ThrowIfNull(view);
        ArgumentNullException.ThrowIfNull(txn);
        if (!txn.IsReadOnly)
            throw new ArgumentException("A transaction that writes must go through the Raft log.", nameof(txn));
        TxnBranch branch = TxnBranch.Choose(view, txn);
        return branch.Refusal(view, new LeaseIndex(), view.Revision, compacted) is { } refusal
            ? new TxnRefusedResult(view.Revision, refusal)
            : new TxnResult(
                view.Revision, branch.Succeeded, [.. branch.Operations.Cast<TxnOp.Select>().Select(read => Select(view, read))]);
    }

    /// <summary>
    /// Executes an etcd range read in a transaction. It needs no size limit, because <see cref="Admission.TxnLoad"/> checked its cost
    /// beforehand. A read at a past revision returns an empty result: past data cannot change, so the caller reads it afterwards.
    /// </summary>
    internal static TxnOpResult Select(ITableView view, TxnOp.Select read)
    {
        if (read.Selection.Revision > 0)
            return new TxnOpResult.Range([], false, 0);
        using SelectionReader reader = new(view, read.Selection, long.MaxValue);
        reader.Advance(long.MaxValue);
        return Answer(reader.Take());
    }

    internal static RangeQuery Query(TxnOp.Range range) => new(range.Keys, range.Limit, range.KeysOnly, range.CountOnly);

    internal static TxnOpResult.Range Answer(RangePage page) => new(page.Records, page.More, page.Count);
}
