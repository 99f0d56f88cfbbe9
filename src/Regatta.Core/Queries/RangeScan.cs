using System.Collections.Immutable;

namespace Regatta.Core.Queries;

/// <summary>
/// Finds the records that match a query, page by page. Filters are applied before the limit. The scan looks one match ahead, so a completed
/// page sets <c>More</c> only if another match really exists.
/// </summary>
internal sealed class RangeScan : IDisposable
{
    private readonly ITableCursor _cursor;
    private readonly RangeQuery _query;
    private readonly ImmutableArray<KeyRecord>.Builder _records = ImmutableArray.CreateBuilder<KeyRecord>();

    /// <summary>Starts at <c>long.MaxValue</c> if the query has no limit.</summary>
    private long _remainingLimit;

    private long _pageMatchCount;

    private bool _isPageOpen;

    /// <summary>Whether the cursor is on a matching record that has not been added to a page yet.</summary>
    private bool _hasPendingMatch;

    private bool _isCursorAtEnd;

    public RangeScan(ITableView view, in RangeQuery query)
    {
        _query = query;
        _remainingLimit = query.Limit > 0 ? query.Limit : long.MaxValue;
        bool withValue = !query.KeysOnly && !query.CountOnly;
        _cursor = query.Keys.IsSingle ? new PointCursor(view, query.Keys.Start, withValue) : view.Scan(query.Keys);
    }

    public bool IsFinished { get; private set; }

    /// <param name="budget">The space left in the page. Pass the same instance until the page is complete.</param>
    /// <returns>True if the page is complete. Otherwise, call again to continue.</returns>
    public bool Advance(PageBudget budget, ref ScanBudget work)
    {
        if (!_isPageOpen)
        {
            _isPageOpen = true;
            budget.ChargeResponseOverhead();
            work.ChargeSeek();
        }

        while (_hasPendingMatch || MoveToMatch(ref work))
        {
            _hasPendingMatch = true;
            if (_remainingLimit == 0)
                return IsFinished = true;
            if (!_query.CountOnly)
            {
                if (!budget.TryAdmit(_cursor.Key.Length, _query.KeysOnly ? 0 : _cursor.ValueLength))
                    return true;
                _records.Add(CopyCurrentRecord());
            }

            _hasPendingMatch = false;
            _remainingLimit--;
            _pageMatchCount++;
        }

        return IsFinished = _isCursorAtEnd;
    }

    /// <summary>
    /// Returns the current page and starts a new one. If the page is taken before it is complete, its <see cref="RangePage.More"/> is true.
    /// </summary>
    public RangePage Take()
    {
        // A single key that did not fit is counted all the same, so that it does not look absent.
        long count = _query.Keys.IsSingle && _hasPendingMatch ? 1 : _pageMatchCount;
        RangePage page = new(_records.DrainToImmutable(), !_isCursorAtEnd, count);
        _pageMatchCount = 0;
        _isPageOpen = false;
        return page;
    }

    public void Dispose() => _cursor.Dispose();

    private bool MoveToMatch(ref ScanBudget work)
    {
        while (!_isCursorAtEnd && !work.IsExhausted)
        {
            CursorStep step = work.Advance(_cursor);
            _isCursorAtEnd = step == CursorStep.End;
            if (step == CursorStep.Record && Matches(_cursor.Header))
                return true;
        }

        return false;
    }

    private bool Matches(in RecordHeader header) =>
        IsWithin(header.ModRevision, _query.MinModRevision, _query.MaxModRevision)
        && IsWithin(header.CreateRevision, _query.MinCreateRevision, _query.MaxCreateRevision);

    private static bool IsWithin(long revision, long min, long max) => (min <= 0 || revision >= min) && (max <= 0 || revision <= max);

    private KeyRecord CopyCurrentRecord() => RecordCopy.Of(_cursor.Key, _cursor.Header, _query.KeysOnly ? default : _cursor.Value);
}
