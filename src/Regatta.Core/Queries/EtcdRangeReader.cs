namespace Regatta.Core.Queries;

/// <summary>
/// Executes a range request of etcd's API (an <see cref="EtcdRangeQuery"/>): scans, filters, sorts and limits. Not thread-safe; the view
/// must stay open while the reader is used.
/// </summary>
/// <param name="view">The table at the requested revision.</param>
/// <param name="maxBytes">Maximum bytes of keys and values in the answer.</param>
public sealed class EtcdRangeReader(ITableView view, EtcdRangeQuery selection, long maxBytes) : IIncrementalQuery<RangePage>
{
    private readonly ITableCursor _cursor =
        selection.Keys.IsSingle ? new PointCursor(view, selection.Keys.Start, NeedsValues(selection)) : view.Scan(selection.Keys);
    private readonly List<KeyRecord> _records = [];
    private long _scannedKeyCount;
    private long _matchCount;
    private long _resultBytes;

    /// <summary>The number of keys in the range, if the caller has counted them. The scan can then end at the limit.</summary>
    public long? TotalCount { get; init; }

    /// <exception cref="ResponseTooLargeException">The response would exceed the maximum size.</exception>
    public bool Advance(long units)
    {
        ScanBudget work = new(units);
        return Advance(ref work);
    }

    internal bool Advance(ref ScanBudget work)
    {
        while (!work.IsExhausted)
        {
            if (TotalCount is not null && !IsWithinLimit(_matchCount))
                return true;
            CursorStep step = work.Advance(_cursor);
            if (step == CursorStep.End)
                return true;
            if (step == CursorStep.Skipped)
                continue;

            _scannedKeyCount++;
            if (!selection.CountOnly && selection.Matches(_cursor.Header) && IsWithinLimit(++_matchCount))
                AddCurrentRecord();
        }

        return false;
    }

    public RangePage TakeResult()
    {
        IEnumerable<KeyRecord> records = _records;
        if (!selection.IsInKeyOrder)
            records = selection.Order == EtcdSortOrder.Descending
                ? records.OrderDescending(new SortTargetComparer(selection.SortTarget))
                : records.Order(new SortTargetComparer(selection.SortTarget));
        if (selection.Limit > 0)
            records = records.Take((int)Math.Min(selection.Limit, int.MaxValue));
        // Drop the values, which were read only for sorting.
        if (selection.KeysOnly && NeedsValues(selection))
            records = records.Select(static record => record with { Value = default });
        return new RangePage([.. records], selection.Limit > 0 && _matchCount > selection.Limit, TotalCount ?? _scannedKeyCount);
    }

    public void Dispose() => _cursor.Dispose();

    private static bool NeedsValues(in EtcdRangeQuery selection) =>
        !selection.CountOnly && (!selection.KeysOnly || selection.SortTarget == EtcdSortTarget.Value);

    /// <summary>
    /// Whether the latest matching record must be kept. If the response is in key order, matches beyond the limit can be dropped
    /// immediately. For any other order, all matches must be kept until they are sorted.
    /// </summary>
    private bool IsWithinLimit(long matches) => selection.Limit <= 0 || matches <= selection.Limit || !selection.IsInKeyOrder;

    private void AddCurrentRecord()
    {
        KeyRecord record = RecordCopy.Of(_cursor.Key, _cursor.Header, NeedsValues(selection) ? _cursor.Value : default);
        _resultBytes += record.Key.Length + record.Value.Length + PageSize.RecordOverheadBytes;
        if (_resultBytes > maxBytes)
            throw new ResponseTooLargeException($"the answer would have more than {maxBytes} bytes");
        _records.Add(record);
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
