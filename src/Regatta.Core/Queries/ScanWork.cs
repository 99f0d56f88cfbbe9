namespace Regatta.Core.Queries;

/// <summary>
/// A budget that limits how much work a read does before it must pause or end. One unit is the time to read one byte, about a nanosecond.
/// Every scanned record costs its size in bytes plus a fixed overhead (<see cref="Record"/>), even if it is not returned.
/// </summary>
internal struct ScanWork(long units)
{
    /// <summary>Cost of a seek to a key, where reading one byte costs 1.</summary>
    private const int Seek = 4 << 10;

    /// <summary>Moving to the next record costs as much as reading this many bytes.</summary>
    private const int Record = 512;

    public static ScanWork Unlimited => new(long.MaxValue);

    public long Left { get; private set; } = units;

    public readonly bool IsUsedUp => Left <= 0;

    public void Find() => Left -= Seek;

    public void Spend(long work) => Left -= work;

    /// <summary>Deducts the cost of passing one record without decoding it.</summary>
    public void Skip(int bytes) => Left -= (Record / 2) + bytes;

    /// <summary>Deducts the cost of scanning one record from the budget.</summary>
    /// <param name="compares">The number of transaction conditions that are evaluated against the record.</param>
    public void Examine(int keyBytes, int valueBytes, int compares = 0) => Left -= Record + keyBytes + valueBytes + compares;
}
