namespace Regatta.Core.Queries;

/// <summary>
/// A budget that limits how much work a read does before it must pause or end. One unit is the time to read one byte, about a nanosecond.
/// Every scanned record costs its size in bytes plus a fixed overhead (<see cref="RecordCost"/>), even if it is not returned.
/// </summary>
internal struct ScanBudget(long units)
{
    /// <summary>Cost of a seek to a key, where reading one byte costs 1.</summary>
    private const int SeekCost = 4 << 10;

    /// <summary>Moving to the next record costs as much as reading this many bytes.</summary>
    public const int RecordCost = 512;

    public static ScanBudget Unlimited => new(long.MaxValue);

    public long Remaining { get; private set; } = units;

    public readonly bool IsExhausted => Remaining <= 0;

    public void ChargeSeek() => Remaining -= SeekCost;

    public void Charge(long work) => Remaining -= work;

    /// <summary>Deducts the cost of passing one record without decoding it.</summary>
    public void ChargeSkip(long bytes) => Remaining -= (RecordCost / 2) + bytes;

    public void ChargeRecord(long bytes) => Remaining -= RecordCost + bytes;

    /// <summary>Deducts the cost of the cursor's record, without its value if that is separate.</summary>
    public void ChargeRecord(ITableCursor cursor) =>
        ChargeRecord(cursor.Key.Length + cursor.ValueLength - cursor.Header.SeparateValueBytes);

    /// <summary>Advances the cursor, and deducts the work that it reports.</summary>
    public CursorStep Advance(ITableCursor cursor)
    {
        CursorStep step = cursor.Advance(isKeyOnly: false, out long bytes);
        if (step != CursorStep.End)
            ChargeRecord(bytes);
        return step;
    }
}
