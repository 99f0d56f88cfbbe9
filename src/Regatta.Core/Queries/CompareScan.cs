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
internal sealed class CompareScan : IDisposable
{
    private readonly ITableView _view;

    /// <summary>Whether a compare treats a range that has no keys like a missing key, as etcd does.</summary>
    private readonly bool _emptyIsMissing;

    /// <summary>The transaction's compares. They are sorted before evaluation: single keys first, then ranges, each by start key.</summary>
    private readonly Compare[] _compares;
    private bool _isSorted;

    /// <summary>Index of the next compare to start. Earlier compares have succeeded or are still in <see cref="_active"/>.</summary>
    private int _next;

    /// <summary>The last key that was looked up. Empty before the first lookup.</summary>
    private ReadOnlyMemory<byte> _key;
    private bool _exists;
    private RecordHeader _header;
    private ReadOnlyMemory<byte> _value;

    /// <summary>Scans the union of the overlapping ranges in <c>_compares[_next.._end]</c>.</summary>
    private ITableCursor? _cursor;
    private int _end;

    /// <summary>The compares whose ranges contain the cursor's position.</summary>
    private readonly List<Compare> _active = [];

    /// <summary>
    /// The number of records scanned so far. Compares that count the keys in a range all share this counter. For example, if a range must
    /// contain 3 keys and the counter is 10 at its start, the counter must be 13 at its end.
    /// </summary>
    private long _passed;

    /// <summary>The smallest range end among the active compares. Null if all their ranges are open-ended.</summary>
    private ReadOnlyMemory<byte>? _firstEnd;

    public CompareScan(ITableView view, ImmutableArray<Compare> compares, bool emptyIsMissing)
    {
        _view = view;
        _emptyIsMissing = emptyIsMissing;
        _compares = [.. compares];
        _isSorted = compares.Length < 2;
    }

    public static bool AllHold(ITableView view, TxnCommand txn)
    {
        if (txn.Compares.IsEmpty)
            return true;
        using var scan = new CompareScan(view, txn.Compares, txn.IsEtcd);
        ScanWork work = ScanWork.Unlimited;
        return scan.AllHold(ref work) == true;
    }

    /// <returns>Whether all compares hold, or null if the work budget ran out and the caller must call again.</returns>
    public bool? AllHold(ref ScanWork work)
    {
        if (!_isSorted)
            Array.Sort(_compares, static (left, right) => Order(left, right));
        _isSorted = true;
        while (_cursor is not null || _next < _compares.Length)
        {
            if (work.IsUsedUp)
                return null;
            bool? holds =
                _cursor is null && _compares[_next].Keys.IsSingle ? HoldsForKey(_compares[_next++], ref work) : HoldForRanges(ref work);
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
    private static int Order(in Compare left, in Compare right)
    {
        int order = right.Keys.IsSingle.CompareTo(left.Keys.IsSingle);
        if (order == 0)
            order = left.Keys.Start.Span.SequenceCompareTo(right.Keys.Start.Span);
        return order != 0 ? order : (right.Target == CompareTarget.Value).CompareTo(left.Target == CompareTarget.Value);
    }

    private bool HoldsForKey(in Compare compare, ref ScanWork work)
    {
        ReadOnlyMemory<byte> key = compare.Keys.Start;
        if (_key.IsEmpty || !_key.Span.SequenceEqual(key.Span))
        {
            _key = key;
            _value = default;
            _exists = compare.Target == CompareTarget.Value
                ? _view.TryGet(key.Span, out _header, out _value)
                : _view.TryGetHeader(key.Span, out _header);
            work.Find();
            work.Examine(key.Length, _value.Length);
        }

        if (compare.Target == CompareTarget.Count)
            return HasCount(compare, _exists ? 1 : 0);
        return _exists ? Matches(compare, _header, _value.Span) : HoldsForMissing(compare);
    }

    /// <summary>
    /// Evaluates a compare against a key that does not exist. As in etcd, the key's version and revisions count as 0. Any test of its
    /// existence or value fails.
    /// </summary>
    private static bool HoldsForMissing(in Compare compare) =>
        compare.Target is not (CompareTarget.Exists or CompareTarget.Value) && Matches(compare, default, default);

    /// <summary>Evaluates the next group of compares whose ranges overlap. A compare holds if every key in its range matches.</summary>
    /// <remarks>
    /// A compare on a range without keys normally fails. Under etcd's rules, it is evaluated as for a missing key instead. A compare of the
    /// key count simply sees 0.
    /// </remarks>
    /// <returns>Whether all compares of the group hold, or null if the work budget ran out first.</returns>
    private bool? HoldForRanges(ref ScanWork work)
    {
        if (_cursor is null)
        {
            work.Find();
            _cursor = _view.Scan(Overlapping());
        }

        while (!work.IsUsedUp)
        {
            if (!_cursor.MoveNext())
            {
                _cursor.Dispose();
                _cursor = null;
                if (!_active.TrueForAll(HoldsAtEnd))
                    return false;
                _active.Clear();
                _firstEnd = null;
                // The scan ended before it reached the remaining ranges, so they contain no keys.
                while (_next < _end && HoldsForEmpty(_compares[_next]))
                    _next++;
                return _next == _end;
            }

            if (!Leave(_cursor.Key) || !Enter(_cursor.Key) || !ActiveMatch(_cursor))
                return false;
            _passed++;
            work.Examine(_cursor.Key.Length, _cursor.Value.Length, _active.Count);
        }

        return null;
    }

    /// <summary>Finds the next group of compares whose ranges overlap, and returns the union of those ranges.</summary>
    private KeyRange Overlapping()
    {
        KeyRange union = _compares[_next].Keys;
        for (_end = _next + 1; _end < _compares.Length && union.Contains(_compares[_end].Keys.Start.Span); _end++)
            union = union.Union(_compares[_end].Keys);
        return union;
    }

    /// <summary>
    /// Removes a compare from the active list once the scan has left its range, that is, if the range ends at or before the given key.
    /// </summary>
    /// <returns>False if a removed compare tests the number of keys in its range, and that test fails.</returns>
    private bool Leave(ReadOnlySpan<byte> key)
    {
        if (_firstEnd is not { } end || end.Span.SequenceCompareTo(key) > 0)
            return true;
        _firstEnd = null;
        int kept = 0;
        Span<Compare> active = CollectionsMarshal.AsSpan(_active);
        foreach (ref readonly Compare compare in active)
        {
            if (compare.Keys.Contains(key))
            {
                NoteEnd(compare.Keys);
                active[kept++] = compare;
            }
            else if (!HoldsAtEnd(compare))
            {
                return false;
            }
        }

        _active.RemoveRange(kept, _active.Count - kept);
        return true;
    }

    /// <summary>Activates the compares whose ranges start at or before the key.</summary>
    /// <returns>False if one of them fails because its range has no keys.</returns>
    private bool Enter(ReadOnlySpan<byte> key)
    {
        for (; _next < _end && _compares[_next].Keys.Start.Span.SequenceCompareTo(key) <= 0; _next++)
        {
            if (!_compares[_next].Keys.Contains(key))
            {
                if (!HoldsForEmpty(_compares[_next]))
                    return false;
                continue;
            }

            Compare compare = _compares[_next];
            NoteEnd(compare.Keys);
            _active.Add(compare.Target == CompareTarget.Count
                ? compare with { Number = Math.Min(compare.Number, long.MaxValue - _passed) + _passed }
                : compare);
        }

        return true;
    }

    private bool HoldsForEmpty(in Compare compare) =>
        compare.Target == CompareTarget.Count ? HasCount(compare, 0) : _emptyIsMissing && HoldsForMissing(compare);

    private bool HoldsAtEnd(Compare active) => active.Target != CompareTarget.Count || HasCount(active, _passed);

    private static bool HasCount(in Compare compare, long count) => Related(compare.Operator, count.CompareTo(compare.Number));

    private void NoteEnd(KeyRange range)
    {
        if (range.Kind == KeyRangeKind.Interval && (_firstEnd is not { } first || range.End.Span.SequenceCompareTo(first.Span) < 0))
            _firstEnd = range.End;
    }

    private bool ActiveMatch(ITableCursor cursor)
    {
        RecordHeader header = cursor.Header;
        ReadOnlySpan<byte> value = cursor.Value;
        foreach (ref readonly Compare compare in CollectionsMarshal.AsSpan(_active))
        {
            if (!Matches(compare, header, value))
                return false;
        }

        return true;
    }

    /// <summary>Evaluates a compare against one record. The record supplies the left operand.</summary>
    private static bool Matches(in Compare compare, in RecordHeader header, ReadOnlySpan<byte> value) => compare.Target switch
    {
        CompareTarget.Exists or CompareTarget.Count => true,
        CompareTarget.Value => Related(compare.Operator, value.SequenceCompareTo(compare.Value.Span)),
        CompareTarget.Version => Related(compare.Operator, header.Version.CompareTo(compare.Number)),
        CompareTarget.CreateRevision => Related(compare.Operator, header.CreateRevision.CompareTo(compare.Number)),
        CompareTarget.ModRevision => Related(compare.Operator, header.ModRevision.CompareTo(compare.Number)),
        CompareTarget.Lease => Related(compare.Operator, header.Lease.CompareTo(compare.Number)),
        _ => false,
    };

    private static bool Related(CompareOperator comparison, int order) => comparison switch
    {
        CompareOperator.Equal => order == 0,
        CompareOperator.Greater => order > 0,
        CompareOperator.Less => order < 0,
        CompareOperator.NotEqual => order != 0,
        _ => false,
    };
}
