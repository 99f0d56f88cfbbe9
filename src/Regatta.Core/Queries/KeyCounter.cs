namespace Regatta.Core.Queries;

/// <summary>Counts the keys of a range exactly. Not thread-safe; the view must stay open until the counter is disposed.</summary>
/// <remarks>
/// A scan takes turns with corrections of earlier counts, because their costs are not known in advance. When a correction ends, the scan
/// jumps to the end of its range. Disposing the counter caches how far it got, so a cancelled count can be continued. See decision 0091.
/// </remarks>
public sealed class KeyCounter(ITableView view, KeyRange keys) : IAnswerReader<RangePage>
{
    // The work of one turn: about 150 small keys. A range that needs only one turn does not use the cache.
    private const long Turn = 64 << 10;

    // _count is the number of keys in [keys.Start, _next), and _cursor continues at _next. At the end, it is that of the whole range.
    private long _count;
    private ReadOnlyMemory<byte> _next = keys.Start;
    private ITableCursor? _cursor;
    private bool _hasEnded;

    // Null during the first turn.
    private List<CountCorrection>? _corrections;
    private KnownCount? _source;

    public bool Advance(long units)
    {
        ScanWork work = new(units);
        return Advance(ref work);
    }

    internal bool Advance(ref ScanWork work)
    {
        while (!_hasEnded && !work.IsUsedUp)
        {
            for (int i = (_corrections?.Count ?? 0) - 1; i >= 0 && !_hasEnded; i--)
                work.Spend(Correct(_corrections![i]));
            if (!_hasEnded)
                work.Spend(Scan());
            if (!_hasEnded && _corrections is null)
                StartCorrections();
        }

        return _hasEnded;
    }

    public RangePage Take() => new([], More: false, _count);

    public void Dispose()
    {
        CloseCursor();
        if (_corrections is null || view.Counts is not { } counts)
            return;
        _corrections.ForEach(static correction => correction.Dispose());
        _corrections = null;
        counts.Cache.Add(counts.Store, _hasEnded ? keys : KeyRange.Interval(keys.Start, _next), view.Revision, _count, _source);
    }

    /// <returns>The work done.</returns>
    private long Scan()
    {
        ScanWork turn = new(Turn);
        if (_cursor is null)
            turn.Find();
        ITableCursor cursor = _cursor ??= view.Scan(keys.IsSingle ? keys : keys.StartingAt(_next));
        long found = 0;
        for (; !turn.IsUsedUp && cursor.MoveNextKey(out int bytes); found++)
            turn.Skip(bytes);
        // The fields change only now, so that they agree even if the cursor throws.
        _hasEnded = !turn.IsUsedUp || keys.IsSingle;
        if (!_hasEnded)
            _next = (byte[])[.. cursor.Key, 0];
        _count += found;
        return Turn - turn.Left;
    }

    private void StartCorrections()
    {
        _corrections = [];
        if (view.Counts is not { } counts)
            return;
        foreach (KnownCount known in counts.Cache.Find(counts.Store, keys, view.Revision))
            _corrections.Add(new CountCorrection(view, counts.Table, known, keys.Start));
    }

    /// <returns>The work done.</returns>
    private long Correct(CountCorrection correction)
    {
        ScanWork turn = new(Turn);
        KnownCount known = correction.Known;
        bool isAhead = known.Keys.Contains(_next.Span);
        if (isAhead && !correction.Advance(ref turn))
            return Turn - turn.Left;
        _corrections!.Remove(correction);
        correction.Dispose();
        if (correction.Count is not { } count)
        {
            view.Counts!.Cache.Remove(known);
        }
        else if (isAhead)
        {
            CloseCursor();
            (_count, _next, _hasEnded, _source) = (count, known.Keys.End, known.Keys.CompareEnd(keys) == 0, known);
        }

        return Turn - turn.Left;
    }

    private void CloseCursor()
    {
        _cursor?.Dispose();
        _cursor = null;
    }
}
