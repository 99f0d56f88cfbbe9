namespace Regatta.Core.Queries;

public static class SizeScan
{
    /// <param name="units">Approximately how long to read, in nanoseconds.</param>
    /// <returns>
    /// True if the scan is over: either the cursor has reached its end, or the count is no longer usable (see
    /// <c>TableSizeCounter.IsInvalid</c>).
    /// </returns>
    public static bool Advance(ITableCursor cursor, TableSizeCounter counter, long units)
    {
        ArgumentNullException.ThrowIfNull(cursor);
        ArgumentNullException.ThrowIfNull(counter);
        for (ScanBudget work = new(units); !work.IsExhausted; work.ChargeRecord(cursor))
        {
            if (counter.IsInvalid || !cursor.MoveNext())
                return true;
            counter.Add(TableSizeCounter.SizeOfRecord(cursor.Key.Length, cursor.ValueLength));
        }

        return false;
    }
}
