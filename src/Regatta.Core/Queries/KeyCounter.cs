namespace Regatta.Core.Queries;

/// <summary>Counts the keys of a range exactly. Not thread-safe; the view must stay open until the counter is disposed.</summary>
/// <remarks>
/// A scan takes turns with corrections of earlier counts, because their costs are not known in advance. When a correction ends, the scan
/// jumps to the end of its range. Disposing the counter caches how far it got, so a cancelled count can be continued. See
/// docs/design/storage.md#counting-keys.
/// </remarks>
public sealed class KeyCounter(ITableView view, KeyRange keys) : IIncrementalQuery<RangePage>
{
    // The work of one turn: about 150 small keys. A range that needs only one turn does not use the cache.
    private const long WorkPerTurn = 64 << 10;

    // _count is the number of keys in [keys.Start, _nextKey), and _cursor continues at _nextKey. At the end, it is that of the whole range.
    private long _count;
    private ReadOnlyMemory<byte> _nextKey = keys.Start;
    private ITableCursor? _cursor;
    private bool _hasEnded;

    // Null during the first turn.
    private List<CachedCountAdjuster>? _corrections;
    private CachedKeyCount? _baselineCount;

    public bool Advance(long units)
    {
        ScanBudget work = new(units);
        return Advance(ref work);
    }

    internal bool Advance(ref ScanBudget work)
    {
        while (!_hasEnded && !work.IsExhausted)
        {
            for (int i = (_corrections?.Count ?? 0) - 1; i >= 0 && !_hasEnded; i--)
                work.Charge(AdvanceCorrection(_corrections![i]));
            if (!_hasEnded)
                work.Charge(ScanSliceAndGetCost());
            if (!_hasEnded && _corrections is null)
                StartCorrections();
        }

        return _hasEnded;
    }

    public RangePage TakeResult() => new([], More: false, _count);

    public void Dispose()
    {
        CloseCursor();
        if (_corrections is null || view.KeyCountCache is not { } counts)
            return;
        _corrections.ForEach(static correction => correction.Dispose());
        _corrections = null;
        counts.Cache.Add(counts.StoreId, _hasEnded ? keys : KeyRange.Interval(keys.Start, _nextKey), view.Revision, _count, _baselineCount);
    }

    /// <returns>The work done.</returns>
    private long ScanSliceAndGetCost()
    {
        ScanBudget turn = new(WorkPerTurn);
        if (_cursor is null)
            turn.ChargeSeek();
        ITableCursor cursor = _cursor ??= view.Scan(keys.IsSingle ? keys : keys.StartingAt(_nextKey));
        long scannedCount = 0;
        while (!turn.IsExhausted && cursor.Advance(isKeyOnly: true, out long bytes) is not CursorStep.End and var step)
        {
            turn.ChargeSkip(bytes);
            scannedCount += step == CursorStep.Record ? 1 : 0;
        }
        // The fields change only now, so that they agree even if the cursor throws.
        _hasEnded = !turn.IsExhausted || keys.IsSingle;
        if (!_hasEnded)
            _nextKey = (byte[])[.. cursor.Key, 0];
        _count += scannedCount;
        return WorkPerTurn - turn.Remaining;
    }

    private void StartCorrections()
    {
        _corrections = [];
        if (view.KeyCountCache is not { } counts)
            return;
        foreach (CachedKeyCount baseline in counts.Cache.Find(counts.StoreId, keys, view.Revision))
            _corrections.Add(new CachedCountAdjuster(view, counts.Table, baseline, keys.Start));
    }

    /// <returns>The work done.</returns>
    private long AdvanceCorrection(CachedCountAdjuster correction)
    {
        ScanBudget turn = new(WorkPerTurn);
        CachedKeyCount baseline = correction.Baseline;
        bool isAhead = baseline.Keys.Contains(_nextKey.Span);
        if (isAhead && !correction.Advance(ref turn))
            return WorkPerTurn - turn.Remaining;
        _corrections!.Remove(correction);
        correction.Dispose();
        if (correction.Count is not { } count)
        {
            view.KeyCountCache!.Cache.Remove(baseline);
        }
        else if (isAhead)
        {
            CloseCursor();
            (_count, _nextKey, _hasEnded, _baselineCount) = (count, baseline.Keys.End, baseline.Keys.CompareEnd(keys) == 0, baseline);
        }

        return WorkPerTurn - turn.Remaining;
    }

    private void CloseCursor()
    {
        _cursor?.Dispose();
        _cursor = null;
    }
}
