namespace Regatta.Core.Queries;

/// <summary>
/// Reads the result of a range query page by page, all from the same view. Not thread-safe; the view must stay open while the reader is
/// used.
/// </summary>
/// <param name="pageBytes">Maximum bytes of a page. A page has at least one record, even if that is larger.</param>
public sealed class RangeReader(ITableView view, RangeQuery query, int pageBytes) : IAnswerReader<RangePage>
{
    private readonly RangeScan _scan = new(view, query);
    private PageBudget _budget = new(pageBytes);

    /// <summary>Whether the last page has been read. Every query has at least one page, which is empty if nothing matches.</summary>
    public bool Finished => _scan.Finished;

    /// <summary>
    /// Continues filling the current page, and pauses after an estimated <paramref name="units"/> nanoseconds of work. Do not call it after
    /// the last page.
    /// </summary>
    /// <returns>True if the page is complete. Call <see cref="Take"/> to get it.</returns>
    public bool Advance(long units)
    {
        ScanWork work = new(units);
        return _scan.Advance(_budget, ref work);
    }

    /// <summary>
    /// Returns the completed page. The next call to <see cref="Advance"/> starts a new one. <see cref="RangePage.More"/> is true if another
    /// page follows, or if the query's limit cut off further matches.
    /// </summary>
    public RangePage Take()
    {
        _budget = new PageBudget(pageBytes);
        return _scan.Take();
    }

    /// <summary>Reads the whole next page; null after the last one.</summary>
    public RangePage? NextPage()
    {
        if (Finished)
            return null;
        Advance(long.MaxValue);
        return Take();
    }

    public void Dispose() => _scan.Dispose();
}
