using Regatta.Core.Queries;

namespace Regatta.Core.Admission;

/// <summary>
/// Counts the keys in ranges up to a limit, to find out whether they are too many to handle in one step. Large keys and inline values
/// count several times. Not thread-safe. The view must stay open while this object is in use.
/// </summary>
/// <param name="ranges">Ranges that do not overlap.</param>
/// <param name="maxKeys">The count ends once it exceeds this.</param>
public sealed class RangeCostEstimator(ITableView view, IReadOnlyList<KeyRange> ranges, long maxKeys) : IDisposable
{
    private const int KeyBytesPerWeightUnit = 64;
    private const int ValueBytesPerWeightUnit = 1024;

    private ITableCursor? _cursor;
    private int _nextRange;

    public long WeightedKeyCount { get; private set; }

    public bool IsTooLarge => WeightedKeyCount > maxKeys;

    /// <summary>Returns the ranges that any branch of the command deletes, without overlaps. Leaves out single keys.</summary>
    public static IReadOnlyList<KeyRange> GetDeletedRanges(TableCommand command) => command switch
    {
        DeleteRangeCommand { Range: { IsSingle: false, IsEmpty: false } range } => new[] { range },
        TxnCommand txn when txn.Operations.Any(IsRangeDelete) =>
            Merge(txn.Operations.Where(IsRangeDelete).Select(static operation => ((TxnOp.DeleteRange)operation).Keys)),
        _ => [],
    };

    /// <inheritdoc cref="TxnCostEstimator.Advance"/>
    public bool Advance(long units)
    {
        for (ScanBudget work = new(units); _nextRange < ranges.Count && !IsTooLarge;)
        {
            if (work.IsExhausted)
                return false;
            _cursor ??= view.Scan(ranges[_nextRange]);
            if (_cursor.MoveNext())
            {
                (int keyBytes, int valueBytes) = (_cursor.Key.Length, _cursor.ValueLength - _cursor.Header.SeparateValueBytes);
                WeightedKeyCount += 1 + (keyBytes / KeyBytesPerWeightUnit) + (valueBytes / ValueBytesPerWeightUnit);
                work.ChargeRecord(_cursor);
                continue;
            }
            _cursor.Dispose();
            (_cursor, _nextRange) = (null, _nextRange + 1);
            work.ChargeSeek();
        }
        return true;
    }

    public void Dispose() => _cursor?.Dispose();

    private static bool IsRangeDelete(TxnOp operation) => operation is TxnOp.DeleteRange { Keys: { IsSingle: false, IsEmpty: false } };

    private static List<KeyRange> Merge(IEnumerable<KeyRange> ranges)
    {
        List<KeyRange> merged = [];
        foreach (KeyRange range in ranges.OrderBy(static range => range.Start, KeyComparer.Instance))
        {
            if (merged is [.., var last] && last.Contains(range.Start.Span))
                merged[^1] = last.Union(range);
            else
                merged.Add(range);
        }
        return merged;
    }
}
