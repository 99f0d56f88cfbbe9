namespace Regatta.Core.Queries;

/// <summary>
/// Reads the result of a range query page by page, all from the same view. Not thread-safe; the view must stay open while the reader is
/// used.
/// </summary>
/// <param name="pageBytes">Maximum bytes of a page. A page has at least one record, even if that is larger.</param>
public sealed class RangeReader(ITableView view, RangeQuery query, int pageBytes) : IIncrementalQuery<RangePage>
{
    private readonly RangeScan _scan = new(view, query);
    private PageBudget _budget = new(pageBytes);

    /// <summary>Whether the last page has been read. Every query has at least one page, which is empty if nothing matches.</summary>
    public bool IsFinished => _scan.IsFinished;

    /// <summary>Do not call this after the last page.</summary>
    public bool Advance(long units)
    {
        ScanBudget work = new(units);
        return _scan.Advance(_budget, ref work);
    }

    /// <summary>
    /// Returns the completed page. The next call to <see cref="Advance"/> starts a new one. <see cref="RangePage.More"/> is true if another
    /// page follows, or if the query's limit cut off further matches.
    /// </summary>
    public RangePage TakeResult()
    {
        _budget = new PageBudget(pageBytes);
        return _scan.Take();
    }

    public RangePage? NextPage()
    {
        if (IsFinished)
            return null;
        Advance(long.MaxValue);
        return TakeResult();
    }

    public void Dispose() => _scan.Dispose();
}
