namespace Regatta.Testing.Simulation.Scheduling;

/// <summary>
/// Runs all work of a simulation on the calling thread. Work that is ready runs in a seeded random order. When there is none, time jumps to
/// the next event.
/// </summary>
public sealed class Scheduler
{
    private const int MaxItemsWithoutWaiting = 1_000_000;

    // Two readings of a clock differ if other work ran between them.
    private static readonly TimeSpan ItemTime = TimeSpan.FromTicks(1);

    private readonly PriorityQueue<(Action Action, Machine? Machine), Turn> _events = new();
    private readonly List<object> _ready = [];
    private readonly int _thread = Environment.CurrentManagedThreadId;
    private long _scheduled;

    internal Scheduler(int seed)
    {
        Random = new Random(seed);
        CapturedRuntime.Queue.Clear();
        CapturedRuntime.Seed(Random);
    }

    /// <summary>Raised after each piece of work.</summary>
    public event EventHandler? Stepped;

    /// <summary>Virtual time since the start.</summary>
    public TimeSpan Now { get; private set; }

    public Random Random { get; }

    /// <summary>A hash of everything that was traced, with its time.</summary>
    public ulong Fingerprint { get; private set; }

    /// <summary>Receives each line of the trace; null: nobody reads it.</summary>
    public Action<string>? Tracer { get; set; }

    /// <summary>Events of the same time run in the order of these calls.</summary>
    public void After(TimeSpan delay, Action action) => After(delay, action, machine: null);

    /// <param name="machine">Defers the action while it is paused.</param>
    internal void After(TimeSpan delay, Action action, Machine? machine)
    {
        if (Environment.CurrentManagedThreadId != _thread)
            Environment.FailFast("another thread has entered the simulation");
        _events.Enqueue((action, machine), new Turn((Now + delay).Ticks, _scheduled++));
    }

    /// <summary>A random duration.</summary>
    public TimeSpan Milliseconds(double min, double max) => TimeSpan.FromMilliseconds(min + ((max - min) * Random.NextDouble()));

    public Guid NewGuid()
    {
        Span<byte> bytes = stackalloc byte[16];
        Random.NextBytes(bytes);
        bytes[6] = 0x40;
        return new Guid(bytes, bigEndian: true);
    }

    /// <summary>Adds a line to the trace. It must not contain secrets or signatures, which stay truly random.</summary>
    public void Trace(string who, string what, long number)
    {
        Mix(Now.Ticks);
        Mix(number);
        foreach (char letter in who)
            Mix(letter);
        foreach (char letter in what)
            Mix(letter);
        Tracer?.Invoke($"{Now.TotalSeconds,12:F7} {who} {what} {number}");
    }

    /// <summary>Runs until the task has completed, and throws its exception.</summary>
    /// <exception cref="TimeoutException">It has not completed within this much virtual time.</exception>
    internal void Run(Task task, TimeSpan limit)
    {
        for (TimeSpan end = Now + limit; ;)
        {
            RunReady();
            if (task.IsCompleted)
                break;
            if (Now > end || !_events.TryDequeue(out var next, out Turn turn))
                throw new TimeoutException($"the simulation has not ended after {Now.TotalSeconds:F0} virtual seconds");
            Now = TimeSpan.FromTicks(Math.Max(Now.Ticks, turn.Due));
            if (next.Machine is { IsPaused: true } paused)
                paused.Defer(next.Action);
            else
                next.Action();
            Stepped?.Invoke(this, EventArgs.Empty);
            if (turn.Order % 64 == 0 && Timer.ActiveCount > 0)
                throw new InvalidOperationException($"at {Now.TotalSeconds:F3} s a timer uses the real clock: pass it a TimeProvider");
        }
        task.GetAwaiter().GetResult();
    }

    private void RunReady()
    {
        for (int items = 0; ; items++)
        {
            while (CapturedRuntime.Queue.TryDequeue(out object? queued))
                _ready.Add(queued);
            if (_ready.Count == 0)
                return;
            int chosen = _ready.Count == 1 ? 0 : Random.Next(_ready.Count);
            object item = _ready[chosen];
            _ready[chosen] = _ready[^1];
            _ready.RemoveAt(_ready.Count - 1);
            if (items > MaxItemsWithoutWaiting)
                throw new InvalidOperationException($"a loop never waits: {item.GetType()}");
            Now += ItemTime;
            CapturedRuntime.Execute(item);
            Stepped?.Invoke(this, EventArgs.Empty);
        }
    }

    // FNV-1a.
    private void Mix(long value) => Fingerprint = (Fingerprint ^ (ulong)value) * 0x100000001b3;

    private readonly record struct Turn(long Due, long Order) : IComparable<Turn>
    {
        public int CompareTo(Turn other) => Due != other.Due ? Due.CompareTo(other.Due) : Order.CompareTo(other.Order);
    }
}
