using System.Collections.Immutable;
using System.Runtime.InteropServices;

namespace Regatta.Core.Queries;

/// <summary>
/// Evaluates the conditions of a transaction. Conditions on the same key or on overlapping ranges are evaluated together, so each record is
/// read only once.
/// </summary>
/// <remarks>
/// Validation rejects unknown operators and targets before a transaction is proposed. If one gets here anyway, it evaluates to false
/// instead of throwing, because applying an entry must give the same result on every node.
/// </remarks>
internal sealed class TxnCompareEvaluator : IDisposable
{
    private readonly ITableView _view;

    /// <summary>Whether a compare treats a range that has no keys like a missing key, as etcd does.</summary>
    private readonly bool _emptyIsMissing;

    /// <summary>Sorted before evaluation: single keys first, then ranges, each by start key.</summary>
    private readonly Compare[] _compares;
    private bool _isSorted;

    /// <summary>
    /// Index of the next compare to start. Earlier compares have succeeded or are still in <see cref="_activeCompares"/>.
    /// </summary>
    private int _nextCompare;

    /// <summary>Empty before the first lookup.</summary>
    private ReadOnlyMemory<byte> _lastLookupKey;
    private bool _lastLookupFound;
    private RecordHeader _lastLookupHeader;
    private ReadOnlyMemory<byte> _lastLookupValue;

    /// <summary>Scans the union of the overlapping ranges in <c>_compares[_nextCompare.._overlapGroupEnd]</c>.</summary>
    private ITableCursor? _cursor;
    private int _overlapGroupEnd;

    /// <summary>The compares whose ranges contain the cursor's position.</summary>
    private readonly List<Compare> _activeCompares = [];

    /// <summary>
    /// The number of records scanned so far. Compares that count the keys in a range all share this counter. For example, if a range must
    /// contain 3 keys and the counter is 10 at its start, the counter must be 13 at its end.
    /// </summary>
    private long _scannedCount;

    /// <summary>The smallest range end among the active compares. Null if all their ranges are open-ended.</summary>
    private ReadOnlyMemory<byte>? _minRangeEnd;

    public TxnCompareEvaluator(ITableView view, ImmutableArray<Compare> compares, bool emptyIsMissing)
    {
        _view = view;
        _emptyIsMissing = emptyIsMissing;
        _compares = [.. compares];
        _isSorted = compares.Length < 2;
    }

    public static bool Evaluate(ITableView view, TxnCommand txn)
    {
        if (txn.Compares.IsEmpty)
            return true;
        using var scan = new TxnCompareEvaluator(view, txn.Compares, txn.IsEtcd);
        ScanBudget work = ScanBudget.Unlimited;
        return scan.Evaluate(ref work) == true;
    }

    /// <returns>Whether all compares hold, or null if the work budget ran out and the caller must call again.</returns>
    public bool? Evaluate(ref ScanBudget work)
    {
        if (!_isSorted)
            Array.Sort(_compares, static (left, right) => EvaluationOrder(left, right));
        _isSorted = true;
        while (_cursor is not null || _nextCompare < _compares.Length)
        {
            if (work.IsExhausted)
                return null;
            bool? holds =
                _cursor is null && _compares[_nextCompare].Keys.IsSingle
                    ? HoldsForKey(_compares[_nextCompare++], ref work)
                    : HoldsForRanges(ref work);
            if (holds != true)
                return holds;
        }

        return true;
    }

    public void Dispose() => _cursor?.Dispose();

    /// <summary>
    /// Orders compares for evaluation: single keys first, then ranges, each by start key. Among compares of the same key, those that need
    /// its value come first, so that the others can reuse that lookup.
    /// </summary>
    private static int EvaluationOrder(in Compare left, in Compare right)
    {
        int order = right.Keys.IsSingle.CompareTo(left.Keys.IsSingle);
        if (order == 0)
            order = left.Keys.Start.Span.SequenceCompareTo(right.Keys.Start.Span);
        return order != 0 ? order : (right.Target == CompareTarget.Value).CompareTo(left.Target == CompareTarget.Value);
    }

    private bool HoldsForKey(in Compare compare, ref ScanBudget work)
    {
        ReadOnlyMemory<byte> key = compare.Keys.Start;
        if (_lastLookupKey.IsEmpty || !_lastLookupKey.Span.SequenceEqual(key.Span))
        {
            _lastLookupKey = key;
            _lastLookupValue = default;
            _lastLookupFound = compare.Target == CompareTarget.Value
                ? _view.TryGet(key.Span, out _lastLookupHeader, out _lastLookupValue)
                : _view.TryGetHeader(key.Span, out _lastLookupHeader);
            work.ChargeSeek();
            work.ChargeRecord(key.Length + _lastLookupValue.Length);
        }

        if (compare.Target == CompareTarget.Count)
            return MatchesCount(compare, _lastLookupFound ? 1 : 0);
        return _lastLookupFound ? Matches(compare, _lastLookupHeader, _lastLookupValue.Span) : HoldsForMissing(compare);
    }

    /// <summary>As in etcd, a missing key's version and revisions count as 0. Any test of its existence or value fails.</summary>
    private static bool HoldsForMissing(in Compare compare) =>
        compare.Target is not (CompareTarget.Exists or CompareTarget.Value) && Matches(compare, default, default);

    /// <summary>Evaluates the next group of compares whose ranges overlap. A compare holds if every key in its range matches.</summary>
    /// <remarks>
    /// A compare on a range without keys normally fails. Under etcd's rules, it is evaluated as for a missing key instead. A compare of the
    /// key count simply sees 0.
    /// </remarks>
    /// <returns>Whether all compares of the group hold, or null if the work budget ran out first.</returns>
    private bool? HoldsForRanges(ref ScanBudget work)
    {
        if (_cursor is null)
        {
            work.ChargeSeek();
            _cursor = _view.Scan(NextOverlappingGroup());
        }

        while (!work.IsExhausted)
        {
            if (!_cursor.MoveNext())
            {
                _cursor.Dispose();
                _cursor = null;
                if (!_activeCompares.TrueForAll(HoldsAtRangeEnd))
                    return false;
                _activeCompares.Clear();
                _minRangeEnd = null;
                // The scan ended before it reached the remaining ranges, so they contain no keys.
                while (_nextCompare < _overlapGroupEnd && HoldsForEmpty(_compares[_nextCompare]))
                    _nextCompare++;
                return _nextCompare == _overlapGroupEnd;
            }

            if (!DeactivateEnded(_cursor.Key) || !ActivateStarted(_cursor.Key) || !MatchesAllActive(_cursor, ref work))
                return false;
            _scannedCount++;
            work.ChargeRecord(_cursor);
            work.Charge(_activeCompares.Count);
        }

        return null;
    }

    private KeyRange NextOverlappingGroup()
    {
        KeyRange union = _compares[_nextCompare].Keys;
        for (_overlapGroupEnd = _nextCompare + 1;
            _overlapGroupEnd < _compares.Length && union.Contains(_compares[_overlapGroupEnd].Keys.Start.Span); _overlapGroupEnd++)
            union = union.Union(_compares[_overlapGroupEnd].Keys);
        return union;
    }

    /// <summary>
    /// Removes a compare from the active list once the scan has left its range, that is, if the range ends at or before the given key.
    /// </summary>
    /// <returns>False if a removed compare tests the number of keys in its range, and that test fails.</returns>
    private bool DeactivateEnded(ReadOnlySpan<byte> key)
    {
        if (_minRangeEnd is not { } end || end.Span.SequenceCompareTo(key) > 0)
            return true;
        _minRangeEnd = null;
        int keptCount = 0;
        Span<Compare> active = CollectionsMarshal.AsSpan(_activeCompares);
        foreach (ref readonly Compare compare in active)
        {
            if (compare.Keys.Contains(key))
            {
                UpdateMinRangeEnd(compare.Keys);
                active[keptCount++] = compare;
            }
            else if (!HoldsAtRangeEnd(compare))
            {
                return false;
            }
        }

        _activeCompares.RemoveRange(keptCount, _activeCompares.Count - keptCount);
        return true;
    }

    /// <returns>False if a newly activated compare fails because its range has no keys.</returns>
    private bool ActivateStarted(ReadOnlySpan<byte> key)
    {
        for (; _nextCompare < _overlapGroupEnd && _compares[_nextCompare].Keys.Start.Span.SequenceCompareTo(key) <= 0; _nextCompare++)
        {
            if (!_compares[_nextCompare].Keys.Contains(key))
            {
                if (!HoldsForEmpty(_compares[_nextCompare]))
                    return false;
                continue;
            }

            Compare compare = _compares[_nextCompare];
            UpdateMinRangeEnd(compare.Keys);
            _activeCompares.Add(compare.Target == CompareTarget.Count
                ? compare with { Number = Math.Min(compare.Number, long.MaxValue - _scannedCount) + _scannedCount }
                : compare);
        }

        return true;
    }

    private bool HoldsForEmpty(in Compare compare) =>
        compare.Target == CompareTarget.Count ? MatchesCount(compare, 0) : _emptyIsMissing && HoldsForMissing(compare);

    private bool HoldsAtRangeEnd(Compare active) => active.Target != CompareTarget.Count || MatchesCount(active, _scannedCount);

    private static bool MatchesCount(in Compare compare, long count) => Satisfies(compare.Operator, count.CompareTo(compare.Number));

    private void UpdateMinRangeEnd(KeyRange range)
    {
        if (range.Kind == KeyRangeKind.Interval && (_minRangeEnd is not { } minEnd || range.End.Span.SequenceCompareTo(minEnd.Span) < 0))
            _minRangeEnd = range.End;
    }

    private bool MatchesAllActive(ITableCursor cursor, ref ScanBudget work)
    {
        RecordHeader header = cursor.Header;
        foreach (ref readonly Compare compare in CollectionsMarshal.AsSpan(_activeCompares))
        {
            bool needsValue = compare.Target == CompareTarget.Value;
            ReadOnlySpan<byte> value = needsValue ? cursor.Value : default;
            work.Charge(needsValue ? header.SeparateValueBytes : 0);
            if (!Matches(compare, header, value))
                return false;
        }

        return true;
    }

    /// <summary>Evaluates a compare against one record. The record supplies the left operand.</summary>
    private static bool Matches(in Compare compare, in RecordHeader header, ReadOnlySpan<byte> value) => compare.Target switch
    {
        CompareTarget.Exists or CompareTarget.Count => true,
        CompareTarget.Value => Satisfies(compare.Operator, value.SequenceCompareTo(compare.Value.Span)),
        CompareTarget.Version => Satisfies(compare.Operator, header.Version.CompareTo(compare.Number)),
        CompareTarget.CreateRevision => Satisfies(compare.Operator, header.CreateRevision.CompareTo(compare.Number)),
        CompareTarget.ModRevision => Satisfies(compare.Operator, header.ModRevision.CompareTo(compare.Number)),
        CompareTarget.Lease => Satisfies(compare.Operator, header.LeaseId.CompareTo(compare.Number)),
        _ => false,
    };

    private static bool Satisfies(CompareOperator comparison, int order) => comparison switch
    {
        CompareOperator.Equal => order == 0,
        CompareOperator.Greater => order > 0,
        CompareOperator.Less => order < 0,
        CompareOperator.NotEqual => order != 0,
        _ => false,
    };
}
