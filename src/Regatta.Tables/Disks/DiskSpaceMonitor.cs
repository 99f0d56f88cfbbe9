namespace Regatta.Tables.Disks;

/// <summary>Measures the free space on this node's disk and classifies it as normal, low or full. Thread-safe.</summary>
/// <remarks>
/// Space is measured on a timer, not on every write, so the distance between the "low" and "full" thresholds must exceed what a node writes
/// between two measurements.
/// </remarks>
/// <param name="lowWater">
/// The threshold of free bytes: the level is <see cref="DiskLevel.Low"/> below it, and <see cref="DiskLevel.Full"/> below a quarter of it.
/// 0: always <see cref="DiskLevel.Normal"/>.
/// </param>
/// <param name="available">Returns the number of free bytes.</param>
internal sealed class DiskSpaceMonitor(long lowWater, Func<long> available)
{
    // Covers the metadata files of a flush, and the compaction of a small table that may follow it.
    private const long MarginBytes = 4 << 20;

    private volatile DiskLevel _level;
    private long _free;

    public long LowWaterBytes => lowWater;

    /// <summary>The number of bytes that must stay free for flushes and compactions.</summary>
    public long LeastBytes => lowWater / 4;

    public DiskLevel Level => _level;

    public long FreeBytes => Volatile.Read(ref _free);

    /// <summary>Measures the free bytes, without changing the level.</summary>
    public long ReadFreeBytes() => available();

    /// <summary>Whether a write that can wait, such as a flush, fits on the disk now. Always true above the low-water mark.</summary>
    public bool HasRoomFor(long bytes) => lowWater == 0 || available() >= Math.Min(lowWater, bytes + MarginBytes);

    /// <summary>Measures the free disk space, and sets <c>Level</c> to normal, low or full.</summary>
    /// <returns>True if the level has changed.</returns>
    public bool Measure()
    {
        long free = available();
        Volatile.Write(ref _free, free);
        DiskLevel level = IsBelow(free, LeastBytes, DiskLevel.Full) ? DiskLevel.Full
            : IsBelow(free, lowWater, DiskLevel.Low) ? DiskLevel.Low
            : DiskLevel.Normal;
        bool changed = level != _level;
        _level = level;
        return changed;
    }

    /// <summary>
    /// Returns whether free space is below the threshold for a level (low or full). To avoid flapping, a disk that has reached that level
    /// stays there until free space is 10 % above the threshold.
    /// </summary>
    private bool IsBelow(long free, long mark, DiskLevel level) => free < mark || (_level >= level && free < mark + (mark / 10));
}
