namespace Regatta.Tables.Disks;

/// <summary>Thread-safe.</summary>
/// <remarks>
/// Space is measured on a timer, not on every write, so the distance between the "low" and "full" thresholds must exceed what a node writes
/// between two measurements.
/// </remarks>
/// <param name="lowWaterBytes">
/// The threshold of free bytes: the level is <see cref="DiskLevel.Low"/> below it, and <see cref="DiskLevel.Full"/> below a quarter of it.
/// 0: always <see cref="DiskLevel.Normal"/>.
/// </param>
internal sealed class DiskSpaceMonitor(long lowWaterBytes, Func<long> getFreeBytes)
{
    // Covers the metadata files of a flush, and the compaction of a small table that may follow it.
    private const long FlushMarginBytes = 4 << 20;

    private volatile DiskLevel _level;
    private long _freeBytes;

    public long LowWaterBytes => lowWaterBytes;

    /// <summary>The number of bytes that must stay free for flushes and compactions.</summary>
    public long MinFreeBytes => lowWaterBytes / 4;

    public DiskLevel Level => _level;

    public long FreeBytes => Volatile.Read(ref _freeBytes);

    /// <summary>Measures the free bytes, without changing the level.</summary>
    public long ReadFreeBytes() => getFreeBytes();

    /// <summary>Whether a write that can wait, such as a flush, fits on the disk now. Always true above the low-water mark.</summary>
    public bool HasSpaceFor(long bytes) => lowWaterBytes == 0 || getFreeBytes() >= Math.Min(lowWaterBytes, bytes + FlushMarginBytes);

    /// <returns>True if the level has changed.</returns>
    public bool RefreshLevel()
    {
        long freeBytes = getFreeBytes();
        Volatile.Write(ref _freeBytes, freeBytes);
        DiskLevel level = GetLevel(freeBytes);
        bool hasChanged = level != _level;
        _level = level;
        return hasChanged;
    }

    private DiskLevel GetLevel(long freeBytes)
    {
        if (IsBelow(freeBytes, MinFreeBytes, DiskLevel.Full))
            return DiskLevel.Full;
        if (IsBelow(freeBytes, lowWaterBytes, DiskLevel.Low))
            return DiskLevel.Low;
        return DiskLevel.Normal;
    }

    /// <summary>To avoid flapping, a disk that has reached a level stays there until free space is 10 % above the threshold.</summary>
    private bool IsBelow(long freeBytes, long threshold, DiskLevel level) =>
        freeBytes < threshold || (_level >= level && freeBytes < threshold + (threshold / 10));
}
