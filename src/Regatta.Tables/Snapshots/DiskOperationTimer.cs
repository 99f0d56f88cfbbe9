using System.Diagnostics;

namespace Regatta.Tables.Snapshots;

/// <summary>Times one disk operation at a time, so that another thread can tell that it hangs.</summary>
internal sealed class DiskOperationTimer
{
    // A large file may take long. Otherwise the nodes of a site with slow disks would pass its download on to each other for ever.
    private const double MinBytesPerSecond = 1 << 20;

    private long _dueAt;

    /// <summary>How much longer the current operation has taken than its size explains. Zero if there is none. Thread-safe.</summary>
    public TimeSpan Overdue
    {
        get
        {
            if (Volatile.Read(ref _dueAt) is not 0 and var dueAt && Stopwatch.GetTimestamp() > dueAt)
                return Stopwatch.GetElapsedTime(dueAt);
            return TimeSpan.Zero;
        }
    }

    /// <param name="bytes">How much the operation reads or writes.</param>
    /// <returns>Dispose of it when the operation ends.</returns>
    public Scope Start(long bytes = 0)
    {
        Volatile.Write(ref _dueAt, Stopwatch.GetTimestamp() + (long)(bytes / MinBytesPerSecond * Stopwatch.Frequency));
        return new Scope(this);
    }

    public readonly struct Scope(DiskOperationTimer timer) : IDisposable
    {
        public void Dispose() => Volatile.Write(ref timer._dueAt, 0);
    }
}
