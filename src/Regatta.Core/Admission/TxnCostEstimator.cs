using System.Collections.Immutable;
using Regatta.Core.Queries;

namespace Regatta.Core.Admission;

/// <summary>
/// Estimates how much data a transaction's compares and range reads will scan. A transaction blocks its table while it is applied, so one
/// that is too expensive must be rejected before it is proposed. Not thread-safe. The table view passed to the constructor must stay open
/// while this object is in use.
/// </summary>
public sealed class TxnCostEstimator : IDisposable
{
    /// <summary>
    /// The most data that one transaction may scan. Each record counts as its size plus a fixed overhead, so this allows 64 MiB of large
    /// records or about 100,000 small ones.
    /// </summary>
    public const long MaxScanBytes = 64 << 20;

    private readonly ITableView _view;
    private readonly ImmutableArray<PlannedRead> _reads;
    private readonly PageBudget _etcdRangeBudget = new(int.MaxValue);
    private int _nextReadIndex;
    private RangeScan? _scan;
    private long _remainingScanBytes = MaxScanBytes;

    /// <param name="pageBytes">
    /// The maximum size of the records in the transaction's response, in bytes. Pass the same limit that will be used to apply the
    /// transaction.
    /// </param>
    public TxnCostEstimator(ITableView view, TxnCommand txn, int pageBytes)
    {
        ArgumentNullException.ThrowIfNull(txn);
        _view = view;
        _reads =
        [
            .. PlanCompares(txn.AllCompares),
            .. PlanRanges(txn.Success, pageBytes),
            .. PlanRanges(txn.Failure, pageBytes),
            .. PlanEtcdRanges(txn),
        ];
    }

    /// <summary>Valid after <see cref="Advance"/> has returned true.</summary>
    public bool IsTooLarge => _remainingScanBytes <= 0;

    /// <summary>The size of the records that the range reads of etcd's API have found so far.</summary>
    public long EtcdRangeResultBytes => int.MaxValue - _etcdRangeBudget.RemainingBytes;

    /// <summary>
    /// The most data that a transaction's range reads may scan while it is applied. Expensive transactions are rejected before they are
    /// proposed, but the table can grow after that check. A read that reaches this limit returns a partial result with <c>more</c> set. The
    /// transaction's writes always complete.
    /// </summary>
    internal static ScanBudget ScanBudgetAtApply => new(2 * MaxScanBytes);

    /// <summary>Whether one scan of so many records, whose keys and values have so many bytes in all, exceeds the cost limit.</summary>
    public static bool ExceedsScanLimit(long records, long bytes) => (records * ScanBudget.RecordCost) + bytes >= MaxScanBytes;

    /// <summary>False if the transaction reads only single keys, and so few that it cannot exceed the cost limit.</summary>
    public static bool NeedsEstimate(TxnCommand txn, Limits limits)
    {
        ArgumentNullException.ThrowIfNull(txn);
        ArgumentNullException.ThrowIfNull(limits);
        IEnumerable<KeyRange> readRanges = txn.Operations.Select(static operation => operation switch
        {
            TxnOp.Range range => (KeyRange?)range.Keys,
            TxnOp.Select select => select.Selection.Keys,
            _ => null,
        }).OfType<KeyRange>().Concat(txn.AllCompares.Select(static compare => compare.Keys));
        return readRanges.Any(static keys => !keys.IsSingle) || readRanges.LongCount() * limits.MaxValueBytes > MaxScanBytes;
    }

    /// <summary>
    /// Continues scanning the data that the transaction would read, and pauses after roughly <paramref name="units"/> units of work. One
    /// unit is the cost of reading one byte, about a nanosecond.
    /// </summary>
    /// <returns>True if the estimate is complete.</returns>
    public bool Advance(long units)
    {
        ScanBudget work = new(Math.Min(units, _remainingScanBytes));
        long remainingBefore = work.Remaining;
        while (_nextReadIndex < _reads.Length && AdvanceScan(_reads[_nextReadIndex], ref work))
            _nextReadIndex++;
        _remainingScanBytes -= remainingBefore - work.Remaining;
        return IsTooLarge || _nextReadIndex == _reads.Length;
    }

    public void Dispose() => _scan?.Dispose();

    private static IEnumerable<PlannedRead> PlanCompares(IEnumerable<Compare> compares)
    {
        PageBudget budget = new(0);
        Compare? previous = null;
        foreach (Compare compare in compares)
        {
            // Comparing the number of keys in a range adds no work if the previous compare already scans the same range.
            if (compare.Target != CompareTarget.Count || previous is not { Target: not CompareTarget.Count, Keys: var keys }
                || !AreSame(keys, compare.Keys))
                yield return new PlannedRead(new RangeQuery(compare.Keys, 0, KeysOnly: false, CountOnly: !compare.Keys.IsSingle), budget);
            previous = compare;
        }

        static bool AreSame(KeyRange left, KeyRange right) =>
            left.Kind == right.Kind && left.Start.Span.SequenceEqual(right.Start.Span) && left.End.Span.SequenceEqual(right.End.Span);
    }

    private static IEnumerable<PlannedRead> PlanRanges(ImmutableArray<TxnOp> branch, int pageBytes)
    {
        PageBudget budget = new(pageBytes);
        return branch.OfType<TxnOp.Range>().Select(range => new PlannedRead(TableQueries.ToQuery(range), budget));
    }

    /// <summary>The page size is unlimited, because etcd responses are not paged.</summary>
    private IEnumerable<PlannedRead> PlanEtcdRanges(TxnCommand txn) => txn.Operations.OfType<TxnOp.Select>().Select(
        select => new PlannedRead(
            new RangeQuery(select.Selection.Keys, 0, select.Selection.KeysOnly, select.Selection.CountOnly), _etcdRangeBudget));

    private bool AdvanceScan(PlannedRead read, ref ScanBudget work)
    {
        _scan ??= new RangeScan(_view, read.Query);
        if (!_scan.Advance(read.Budget, ref work))
            return false;
        _scan.Dispose();
        _scan = null;
        return true;
    }

    private readonly record struct PlannedRead(RangeQuery Query, PageBudget Budget);
}
