namespace Regatta.Testing.Simulation.Scheduling;

/// <summary>A machine of a site, and its clock. Nothing runs on it while it is paused.</summary>
public sealed class Machine(Scheduler scheduler, string name, string site, string address) : TimeProvider
{
    /// <summary>The true time of day when a simulation starts.</summary>
    public static readonly DateTimeOffset Start = new(2026, 7, 1, 0, 0, 0, TimeSpan.Zero);

    private readonly Queue<Action> _deferred = [];

    // Timestamps of different machines must never be compared.
    private readonly long _booted = scheduler.Random.NextInt64(TimeSpan.TicksPerMinute, TimeSpan.TicksPerDay);

    public string Name => name;

    public string Site => site;

    /// <summary>The IP address.</summary>
    public string Address => address;

    /// <summary>By how much its time of day is wrong.</summary>
    public TimeSpan Skew { get; set; }

    /// <summary>The speed of its monotonic clock and its timers, relative to the true time. Set it before any process starts.</summary>
    public double ClockRate { get; set; } = 1;

    /// <summary>How many gRPC calls it has accepted.</summary>
    public long ServedCalls { get; internal set; }

    /// <summary>The size of all its replies to them.</summary>
    public long ServedBytes { get; internal set; }

    public bool IsPaused
    {
        get;
        internal set
        {
            field = value;
            while (!value && _deferred.TryDequeue(out Action? action))
                After(TimeSpan.Zero, action);
        }
    }

    /// <summary>It has no power, so it does not even refuse connections.</summary>
    internal bool IsOff { get; set; }

    public override long TimestampFrequency => TimeSpan.TicksPerSecond;

    public override TimeZoneInfo LocalTimeZone => TimeZoneInfo.Utc;

    public override long GetTimestamp() => _booted + (long)(scheduler.Now.Ticks * ClockRate);

    public override DateTimeOffset GetUtcNow() => Start + scheduler.Now + Skew;

    public override ITimer CreateTimer(TimerCallback callback, object? state, TimeSpan dueTime, TimeSpan period)
    {
        VirtualTimer timer = new(this, callback, state);
        timer.Change(dueTime, period);
        return timer;
    }

    internal void After(TimeSpan delay, Action action) => scheduler.After(delay, action, this);

    internal void Defer(Action action) => _deferred.Enqueue(action);

    private sealed class VirtualTimer(Machine machine, TimerCallback callback, object? state) : ITimer
    {
        private const int Disposed = -1;

        private int _version;

        public bool Change(TimeSpan dueTime, TimeSpan period)
        {
            if (_version == Disposed)
                return false;
            int version = ++_version;
            if (dueTime != Timeout.InfiniteTimeSpan)
                machine.After(TimeSpan.FromTicks((long)Math.Ceiling(dueTime.Ticks / machine.ClockRate)), () => Fire(version, period));
            return true;
        }

        public void Dispose() => (_version, state) = (Disposed, null);

        public ValueTask DisposeAsync()
        {
            Dispose();
            return ValueTask.CompletedTask;
        }

        private void Fire(int version, TimeSpan period)
        {
            if (version != _version)
                return;
            if (period > TimeSpan.Zero)
                Change(period, period);
            callback(state);
        }
    }
}
