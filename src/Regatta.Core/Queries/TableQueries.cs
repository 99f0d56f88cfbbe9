namespace Regatta.Core.Queries;

/// <summary>
/// Runs range queries and read-only transactions against a table view in a single call, rather than in steps. The methods have no side
/// effects.
/// </summary>
public static class TableQueries
{
    internal static TxnOpResult.Range PastReadPlaceholder { get; } = new([], false, 0);

    /// <summary>
    /// Returns the first page of a range query. Use <see cref="RangeReader"/> to read all pages or to read incrementally.
    /// </summary>
    public static RangePage Range(ITableView view, RangeQuery query, int pageBytes)
    {
        using var reader = new RangeReader(view, query, pageBytes);
        reader.Advance(long.MaxValue);
        return reader.TakeResult();
    }

    /// <summary>Executes a read-only transaction in one call. Use <see cref="TxnReader"/> to execute it incrementally.</summary>
    /// <exception cref="ArgumentException">The transaction contains writes, so it must go through Raft.</exception>
    public static TxnResult Evaluate(ITableView view, TxnCommand txn, int pageBytes)
    {
        using var reader = new TxnReader(view, txn, pageBytes);
        reader.Advance(long.MaxValue);
        return reader.TakeResult();
    }

    /// <summary>
    /// Executes an etcd range read within a transaction. No size limit is needed, because <see cref="Admission.TxnCostEstimator"/> has
    /// already checked the cost.
    /// </summary>
    /// <remarks>
    /// A read at a past revision returns an empty placeholder, and the caller performs the read after the transaction. That is safe because
    /// past revisions never change.
    /// </remarks>
    internal static TxnOpResult EtcdRange(ITableView view, TxnOp.Select read)
    {
        if (read.Selection.Revision > 0)
            return PastReadPlaceholder;
        using EtcdRangeReader reader = new(view, read.Selection, long.MaxValue);
        reader.Advance(long.MaxValue);
        return ToResult(reader.TakeResult());
    }

    internal static RangeQuery ToQuery(TxnOp.Range range) => new(range.Keys, range.Limit, range.KeysOnly, range.CountOnly);

    internal static TxnOpResult.Range ToResult(RangePage page) => new(page.Records, page.More, page.Count);
}
