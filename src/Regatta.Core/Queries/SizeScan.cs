namespace Regatta.Core.Queries;

/// <summary>Measures a table's size incrementally by adding the size of each record to a <see cref="SizeCounter"/>.</summary>
public static class SizeScan
{
    /// <summary>Reads more records from the cursor, and adds their sizes to the counter.</summary>
    /// <param name="units">Approximately how long to read, in nanoseconds.</param>
    /// <returns>
    /// True if the scan is over: either the cursor has reached its end, or the count is no longer usable (see
    /// <c>SizeCounter.IsInvalid</c>).
    /// </returns>
    public static bool Advance(ITableCursor cursor, SizeCounter counter, long units)
    {
        ArgumentNullException.ThrowIfNull(cursor);
        ArgumentNullException.ThrowIfNull(counter);
        for (ScanWork work = new(units); !work.IsUsedUp; work.Examine(cursor.Key.Length, cursor.Value.Length))
        {
            if (counter.IsInvalid || !cursor.MoveNext())
                return true;
            counter.Add(SizeCounter.Of(cursor.Key, cursor.Value));
        }

        return false;
    }
}
