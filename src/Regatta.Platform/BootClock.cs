using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>
/// A monotonic clock that keeps counting while the machine is suspended (CLOCK_BOOTTIME). <see cref="TimeProvider.System"/> pauses during a
/// suspend, which would make stale data look recent. Setting the time of day does not affect the timestamps. Outside Linux, this falls back
/// to the system clock. Timers run on the <see cref="TimerWheel"/>. Thread-safe.
/// </summary>
public sealed partial class BootClock : TimeProvider
{
    private const int BootTimeClockId = 7;
    private const long NanosecondsPerSecond = 1_000_000_000;

    private static readonly bool IsSupported = OperatingSystem.IsLinux();

    private BootClock()
    {
    }

    public static BootClock Instance { get; } = new();

    public override long TimestampFrequency => IsSupported ? NanosecondsPerSecond : base.TimestampFrequency;

    public override long GetTimestamp()
    {
        if (!IsSupported)
            return base.GetTimestamp();
        // The call fails only on kernels older than Linux 2.6.39, which lack CLOCK_BOOTTIME.
        if (ReadClock(BootTimeClockId, out TimeSpec now) != 0)
            throw new PlatformNotSupportedException("The kernel has no CLOCK_BOOTTIME.");
        return (now.Seconds * NanosecondsPerSecond) + now.Nanoseconds;
    }

    public override ITimer CreateTimer(TimerCallback callback, object? state, TimeSpan dueTime, TimeSpan period) =>
        TimerWheel.Create(callback, state, dueTime, period);

    [SuppressGCTransition]
    [LibraryImport("libc", EntryPoint = "clock_gettime")]
    private static partial int ReadClock(int clock, out TimeSpec now);

    // The layout of C's struct timespec on x86-64 and arm64.
    private struct TimeSpec
    {
        public long Seconds;
        public long Nanoseconds;
    }
}
