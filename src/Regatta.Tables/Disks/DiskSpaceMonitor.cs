namespace Regatta.Tables.Disks;

/// <summary>Measures the free space on this node's disk and classifies it as normal, low or full. Thread-safe.</summary>
/// <remarks>
/// Called by a timer, not by every write, so the gap between the thresholds must exceed what a node writes between two measurements.
/// </remarks>
/// <param name="lowWater">
/// The threshold of free bytes: the level is <see cref="DiskLevel.Low"/> below it, and <see cref="DiskLevel.Full"/> below a quarter of it.
/// 0: always <see cref="DiskLevel.Normal"/>.
/// </param>
/// <param name="available">Returns the number of free bytes.</param>
internal sealed class DiskSpaceMonitor(long lowWater, Func<long> available)
{
    private volatile DiskLevel _level;
    private long _free;

    public long LowWaterBytes => lowWater;

    /// <summary>What must stay free for flushes and compactions.</summary>
    public long LeastBytes => lowWater / 4;

    public DiskLevel Level => _level;

    public long FreeBytes => Volatile.Read(ref _free);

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

    /// <summary>The level improves only when 10 % more than the mark is free, so that it does not flap.</summary>
    private bool IsBelow(long free, long mark, DiskLevel level) => free < mark || (_level >= level && free < mark + (mark / 10));
}
