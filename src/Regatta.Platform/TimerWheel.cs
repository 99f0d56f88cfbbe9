namespace Regatta.Platform;

/// <summary>
/// Provides timers that wake threads less often than .NET's timers do. Uses a hashed timing wheel (Varghese and Lauck, 1987), with one slot
/// per tick of <see cref="SharedTicks"/>. Thread-safe.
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
    private const long TickDelayMs = 2;

    private static readonly object Gate = new();
    private static readonly LinkedList<WheelTimer>[] Slots = [.. Enumerable.Range(0, SlotCount).Select(_ => new LinkedList<WheelTimer>())];

    private static Thread? _thread;

    // _tick is the tick in which the timer thread last ran. All timers that were due in earlier ticks have fired. _wakeMs is the time at
    // which the thread will next wake.
    private static long _tick;
    private static long _wakeMs;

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
                long now = SharedTicks.NowMs;
                (long first, _tick) = (_tick, now / SharedTicks.PeriodMs);
                _wakeMs = ((_tick + 1) * SharedTicks.PeriodMs) + TickDelayMs;
                for (long tick = Math.Max(first, _tick - SlotCount + 1); tick <= _tick; tick++)
                    FireDue(Slots[tick % SlotCount], now);
                Monitor.Wait(Gate, (int)Math.Max(0, _wakeMs - SharedTicks.NowMs));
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
                _wakeMs = Math.Min(_wakeMs, timer.DueMs);
        }
    }

    private static void Add(LinkedListNode<WheelTimer> place)
    {
        (long due, long tick) = (place.Value.DueMs, place.Value.DueMs / SharedTicks.PeriodMs);
        Slots[tick % SlotCount].AddLast(place);
        if (_thread is null)
        {
            Thread thread = new(Run) { IsBackground = true, Name = "timers" };
            thread.UnsafeStart();
            _thread = thread;
        }
        else if (tick == _tick && due < _wakeMs)
        {
            _wakeMs = due;
            Monitor.Pulse(Gate);
        }
    }

    /// <summary>One timer on the wheel. Its state is guarded by <c>Gate</c>.</summary>
    private sealed class WheelTimer(TimerCallback callback, object? state) : ITimer, IThreadPoolWorkItem
    {
        private LinkedListNode<WheelTimer>? _place;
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
                // Add 1 ms so that the timer never fires early, because NowMs is rounded down.
                Move(delay == Timeout.Infinite ? null : SharedTicks.NowMs + delay + 1);
                return true;
            }
        }

        /// <summary>
        /// Queues the callback. A periodic timer is rescheduled on its original schedule, skipping any periods that it missed.
        /// </summary>
        public void Fire(long now)
        {
            Move(_periodMs > 0 ? now + _periodMs - ((now - DueMs) % _periodMs) : null);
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
                Move(dueMs: null);
            }
        }

        public ValueTask DisposeAsync()
        {
            Dispose();
            return default;
        }

        private void Move(long? dueMs)
        {
            _place?.List?.Remove(_place);
            if (dueMs is not { } due)
                return;
            DueMs = due;
            Add(_place ??= new(this));
        }
    }
}
