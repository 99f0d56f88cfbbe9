namespace Regatta.Core.Queries;

/// <summary>
/// Executes a range request of etcd's API (an <see cref="EtcdRangeQuery"/>): scans, filters, sorts and limits. Not thread-safe; the view
/// must stay open while the reader is used.
/// </summary>
/// <param name="view">The table at the requested revision.</param>
/// <param name="maxBytes">Maximum bytes of keys and values in the answer.</param>
public sealed class EtcdRangeReader(ITableView view, EtcdRangeQuery selection, long maxBytes) : IIncrementalQuery<RangePage>
{
    private readonly List<KeyRecord> _records = [];
    private ITableCursor? _cursor;
    /// <summary>Whether the cursor yields the records in the order of the answer.</summary>
    private bool _isPresorted = selection.IsInKeyOrder;
    private long _scannedKeyCount;
    private long _matchCount;

    /// <summary>The number of keys in the range, if the caller has counted them. A scan by key can then end at the limit.</summary>
    public long? TotalCount { get; init; }

    internal long ResultBytes { get; private set; }

    /// <exception cref="ResponseTooLargeException">The response would exceed the maximum size.</exception>
    public bool Advance(long units)
    {
        ScanBudget work = new(units);
        return Advance(ref work);
    }

    internal bool Advance(ref ScanBudget work)
    {
        ITableCursor cursor = _cursor ??= OpenCursor();
        while (!work.IsExhausted)
        {
            if (TotalCount is not null && !IsWithinLimit(_matchCount))
                return true;
            CursorStep step = work.Advance(cursor);
            if (step == CursorStep.End)
                return true;
            if (step == CursorStep.Skipped)
                continue;

            _scannedKeyCount++;
            if (!selection.CountOnly && selection.Matches(cursor.Header) && IsWithinLimit(++_matchCount))
                AddRecord(cursor);
        }

        return false;
    }

    public RangePage TakeResult()
    {
        SortAndLimit();
        IEnumerable<KeyRecord> records = _records;
        // Drop the values, which were read only for sorting.
        if (selection.KeysOnly && NeedsValues(selection))
            records = records.Select(static record => record with { Value = default });
        return new RangePage([.. records], selection.Limit > 0 && _matchCount > selection.Limit, TotalCount ?? _scannedKeyCount);
    }

    public void Dispose() => _cursor?.Dispose();

    private static bool NeedsValues(in EtcdRangeQuery selection) =>
        !selection.CountOnly && (!selection.KeysOnly || selection.SortTarget == EtcdSortTarget.Value);

    private static long SizeOf(KeyRecord record) => record.Key.Length + record.Value.Length + PageSize.RecordOverheadBytes;

    private ITableCursor OpenCursor()
    {
        if (selection.Keys.IsSingle)
            return new PointCursor(view, selection.Keys.Start, NeedsValues(selection));
        bool wantsLastKeys = TotalCount is not null && selection is { SortTarget: EtcdSortTarget.Key, Order: EtcdSortOrder.Descending };
        if (!wantsLastKeys || view.ScanBackward(selection.Keys) is not { } backward)
            return view.Scan(selection.Keys);
        _isPresorted = true;
        return backward;
    }

    /// <summary>Whether the latest match can be part of the answer. In any order but the cursor's, only sorting can tell.</summary>
    private bool IsWithinLimit(long matches) => selection.Limit <= 0 || matches <= selection.Limit || !_isPresorted;

    private void AddRecord(ITableCursor cursor)
    {
        KeyRecord record = RecordCopy.Of(cursor.Key, cursor.Header, NeedsValues(selection) ? cursor.Value : default);
        ResultBytes += SizeOf(record);
        if (ResultBytes > maxBytes)
            throw new ResponseTooLargeException($"the answer would have more than {maxBytes} bytes");
        _records.Add(record);
        // The memory then grows with the limit, and not with the range.
        if (selection.Limit > 0 && _records.Count / 2 >= selection.Limit)
            SortAndLimit();
    }

    private void SortAndLimit()
    {
        if (_isPresorted || _records.Count < 2)
            return;
        _records.Sort(new SortTargetComparer(selection.SortTarget));
        if (selection.Order == EtcdSortOrder.Descending)
            _records.Reverse();
        if (selection.Limit <= 0 || _records.Count <= selection.Limit)
            return;
        _records.RemoveRange((int)selection.Limit, _records.Count - (int)selection.Limit);
        ResultBytes = _records.Sum(SizeOf);
    }

    private sealed class SortTargetComparer(EtcdSortTarget target) : IComparer<KeyRecord>
    {
        public int Compare(KeyRecord? x, KeyRecord? y)
        {
            int order = target switch
            {
                EtcdSortTarget.Version => x!.Header.Version.CompareTo(y!.Header.Version),
                EtcdSortTarget.CreateRevision => x!.Header.CreateRevision.CompareTo(y!.Header.CreateRevision),
                EtcdSortTarget.ModRevision => x!.Header.ModRevision.CompareTo(y!.Header.ModRevision),
                EtcdSortTarget.Value => x!.Value.Span.SequenceCompareTo(y!.Value.Span),
                _ => 0,
            };
            return order != 0 ? order : x!.Key.Span.SequenceCompareTo(y!.Key.Span);
        }
    }
}

/// <summary>Thrown when a response exceeds the size limit and cannot be split into pages.</summary>
public sealed class ResponseTooLargeException(string message) : Exception(message);
