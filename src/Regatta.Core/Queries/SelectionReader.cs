namespace Regatta.Core.Queries;

/// <summary>
/// Executes a range request of etcd's API (a <see cref="Selection"/>): scans, filters, sorts and limits. Not thread-safe; the view must
/// stay open while the reader is used.
/// </summary>
/// <param name="view">The table at the requested revision.</param>
/// <param name="most">Maximum bytes of keys and values in the answer.</param>
public sealed class SelectionReader(ITableView view, Selection selection, long most) : IAnswerReader<RangePage>
{
    private readonly ITableCursor _cursor =
        selection.Keys.IsSingle ? new PointCursor(view, selection.Keys.Start, WantsValues(selection)) : view.Scan(selection.Keys);
    private readonly List<KeyRecord> _records = [];
    private long _count;
    private long _matches;
    private long _bytes;

    /// <summary>The number of keys in the range, if the caller has counted them. The scan can then end at the limit.</summary>
    public long? Total { get; init; }

    /// <summary>Continues scanning the range, and pauses after an estimated <paramref name="units"/> nanoseconds of work.</summary>
    /// <returns>True if the response is complete. Call <see cref="Take"/> to get it.</returns>
    /// <exception cref="AnswerTooLargeException">The response would exceed the maximum size.</exception>
    public bool Advance(long units)
    {
        ScanWork work = new(units);
        return Advance(ref work);
    }

    internal bool Advance(ref ScanWork work)
    {
        while (!work.IsUsedUp)
        {
            if ((Total is not null && !IsWithinLimit(_matches)) || !_cursor.MoveNext())
                return true;
            _count++;
            bool isWanted = !selection.CountOnly && selection.Matches(_cursor.Header) && IsWithinLimit(++_matches);
            work.Examine(_cursor.Key.Length, isWanted && WantsValues(selection) ? _cursor.Value.Length : 0);
            if (isWanted)
                Add();
        }

        return false;
    }

    public RangePage Take()
    {
        IEnumerable<KeyRecord> records = _records;
        if (!selection.IsInKeyOrder)
            records = selection.Order == SelectionOrder.Descending
                ? records.OrderDescending(new ByTarget(selection.Target))
                : records.Order(new ByTarget(selection.Target));
        if (selection.Limit > 0)
            records = records.Take((int)Math.Min(selection.Limit, int.MaxValue));
        // Drop the values, which were read only for sorting.
        if (selection.KeysOnly && WantsValues(selection))
            records = records.Select(static record => record with { Value = default });
        return new RangePage([.. records], selection.Limit > 0 && _matches > selection.Limit, Total ?? _count);
    }

    public void Dispose() => _cursor.Dispose();

    private static bool WantsValues(in Selection selection) =>
        !selection.CountOnly && (!selection.KeysOnly || selection.Target == SelectionTarget.Value);

    /// <summary>
    /// Whether the latest matching record must be kept. If the response is in key order, matches beyond the limit can be dropped
    /// immediately. For any other order, all matches must be kept until they are sorted.
    /// </summary>
    private bool IsWithinLimit(long matches) => selection.Limit <= 0 || matches <= selection.Limit || !selection.IsInKeyOrder;

    private void Add()
    {
        KeyRecord record = RecordCopy.Of(_cursor.Key, _cursor.Header, WantsValues(selection) ? _cursor.Value : default);
        _bytes += record.Key.Length + record.Value.Length + PageSize.RecordBytes;
        if (_bytes > most)
            throw new AnswerTooLargeException($"the answer would have more than {most} bytes");
        _records.Add(record);
    }

    /// <summary>Orders records by the requested sort field, then by key.</summary>
    private sealed class ByTarget(SelectionTarget target) : IComparer<KeyRecord>
    {
        public int Compare(KeyRecord? x, KeyRecord? y)
        {
            int order = target switch
            {
                SelectionTarget.Version => x!.Header.Version.CompareTo(y!.Header.Version),
                SelectionTarget.CreateRevision => x!.Header.CreateRevision.CompareTo(y!.Header.CreateRevision),
                SelectionTarget.ModRevision => x!.Header.ModRevision.CompareTo(y!.Header.ModRevision),
                SelectionTarget.Value => x!.Value.Span.SequenceCompareTo(y!.Value.Span),
                _ => 0,
            };
            return order != 0 ? order : x!.Key.Span.SequenceCompareTo(y!.Key.Span);
        }
    }
}

/// <summary>Thrown when a response exceeds the size limit and cannot be split into pages.</summary>
public sealed class AnswerTooLargeException(string message) : Exception(message);
