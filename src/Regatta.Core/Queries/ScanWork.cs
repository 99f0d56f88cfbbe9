namespace Regatta.Core.Queries;

/// <summary>
/// The work that a read may still do before it must pause or end. One unit is the time to read one byte, about a nanosecond. Each scanned
/// record costs its bytes plus a fixed amount (<see cref="Record"/>), whether it is returned or not.
/// </summary>
internal struct ScanWork(long units)
{
    /// <summary>Cost of a seek to a key.</summary>
    private const int Seek = 4 << 10;

    /// <summary>Cost of moving to the next record.</summary>
    private const int Record = 512;

    public static ScanWork Unlimited => new(long.MaxValue);

    public long Left { get; private set; } = units;

    public readonly bool IsUsedUp => Left <= 0;

    public void Find() => Left -= Seek;

    /// <param name="compares">Number of conditions that the record is compared with.</param>
    public void Examine(int keyBytes, int valueBytes, int compares = 0) => Left -= Record + keyBytes + valueBytes + compares;
}
