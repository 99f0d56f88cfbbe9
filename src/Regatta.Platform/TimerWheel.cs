namespace Regatta.Platform;

/// <summary>
/// Provides timers that wake threads less often than .NET's timers do. Uses a hashed timing wheel (Varghese and Lauck, 1987), with one slot
/// per tick of <see cref="TimerAlignment"/>. Thread-safe.
/// </summary>
/// <remarks>
/// <para>
/// A .NET timer wakes a thread once when it is set, and twice at its due time, even if it was stopped. On the wheel, setting or stopping a
/// timer wakes no thread, unless the timer is due before the next tick.
/// </para>
/// <para>Callbacks run on the thread pool, without an execution context. Disposing a timer does not wait for a queued callback.</para>
/// </remarks>
internal static class TimerWheel
{
    private const int SlotCount = 256;

    // How long after each tick the timer thread wakes. Timers that aim for a tick become due slightly after it, because setting them takes
    // time and due times are rounded up. This delay lets one wake-up fire them all.
    private const long WakeAfterTickMs = 2;

    private static readonly object Gate = new();
    private static readonly LinkedList<WheelTimer>[] Slots = [.. Enumerable.Range(0, SlotCount).Select(_ => new LinkedList<WheelTimer>())];

    private static Thread? _thread;

    // _lastProcessedTick is the tick in which the timer thread last ran. All timers that were due in earlier ticks have fired. _wakeAtMs is
    // the time at which the thread will next wake.
    private static long _lastProcessedTick;
    private static long _wakeAtMs;

    /// <inheritdoc cref="TimeProvider.CreateTimer"/>
    public static ITimer Create(TimerCallback callback, object? state, TimeSpan dueTime, TimeSpan period)
    {
        WheelTimer timer = new(callback, state);
        timer.Change(dueTime, period);
        return timer;
    }

    private static void Run()
    {
        lock (Gate)
        {
            while (true)
            {
                long now = TimerAlignment.MsSinceFirstTick;
                (long first, _lastProcessedTick) = (_lastProcessedTick, now / TimerAlignment.PeriodMs);
                _wakeAtMs = ((_lastProcessedTick + 1) * TimerAlignment.PeriodMs) + WakeAfterTickMs;
                for (long tick = Math.Max(first, _lastProcessedTick - SlotCount + 1); tick <= _lastProcessedTick; tick++)
                    FireDue(Slots[tick % SlotCount], now);
                Monitor.Wait(Gate, (int)Math.Max(0, _wakeAtMs - TimerAlignment.MsSinceFirstTick));
            }
        }
    }

    private static void FireDue(LinkedList<WheelTimer> slot, long now)
    {
        for (LinkedListNode<WheelTimer>? next = slot.First; next is { Value: var timer };)
        {
            next = next.Next;
            if (timer.DueMs <= now)
                timer.Fire(now);
            else
                _wakeAtMs = Math.Min(_wakeAtMs, timer.DueMs);
        }
    }

    private static void Add(LinkedListNode<WheelTimer> node)
    {
        (long due, long tick) = (node.Value.DueMs, node.Value.DueMs / TimerAlignment.PeriodMs);
        Slots[tick % SlotCount].AddLast(node);
        if (_thread is null)
        {
            Thread thread = new(Run) { IsBackground = true, Name = "timers" };
            thread.UnsafeStart();
            _thread = thread;
        }
        else if (tick == _lastProcessedTick && due < _wakeAtMs)
        {
            _wakeAtMs = due;
            Monitor.Pulse(Gate);
        }
    }

    /// <summary>Its state is guarded by <c>Gate</c>.</summary>
    private sealed class WheelTimer(TimerCallback callback, object? state) : ITimer, IThreadPoolWorkItem
    {
        private LinkedListNode<WheelTimer>? _node;
        private long _periodMs;
        private volatile bool _isDisposed;

        public long DueMs { get; private set; }

        public bool Change(TimeSpan dueTime, TimeSpan period)
        {
            (long delay, long periodMs) = ((long)dueTime.TotalMilliseconds, (long)period.TotalMilliseconds);
            ArgumentOutOfRangeException.ThrowIfLessThan(delay, Timeout.Infinite, nameof(dueTime));
            ArgumentOutOfRangeException.ThrowIfLessThan(periodMs, Timeout.Infinite, nameof(period));
            lock (Gate)
            {
                if (_isDisposed)
                    return false;
                _periodMs = periodMs;
                // Add 1 ms so that the timer never fires early, because MsSinceFirstTick is rounded down.
                Reschedule(delay == Timeout.Infinite ? null : TimerAlignment.MsSinceFirstTick + delay + 1);
                return true;
            }
        }

        /// <summary>
        /// Queues the callback. A periodic timer is rescheduled on its original schedule, skipping any periods that it missed.
        /// </summary>
        public void Fire(long now)
        {
            Reschedule(_periodMs > 0 ? now + _periodMs - ((now - DueMs) % _periodMs) : null);
            ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
        }

        public void Execute()
        {
            if (!_isDisposed)
                callback(state);
        }

        public void Dispose()
        {
            lock (Gate)
            {
                _isDisposed = true;
                Reschedule(dueMs: null);
            }
        }

        public ValueTask DisposeAsync()
        {
            Dispose();
            return default;
        }

        private void Reschedule(long? dueMs)
        {
            _node?.List?.Remove(_node);
            if (dueMs is not { } due)
                return;
            DueMs = due;
            Add(_node ??= new(this));
        }
    }
}
