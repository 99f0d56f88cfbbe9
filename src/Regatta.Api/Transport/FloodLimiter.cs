using Regatta.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Bounds the share of a port that a flood of one kind of call gets. Beyond the port's rate, busy connections share as much again in equal
/// parts, and then wait. A quiet connection never waits. No call is refused, because a failed probe can restart the node. Thread-safe.
/// </summary>
/// <remarks>In each window: <c>spent &lt;= 2 * budget + QuietCost * connections</c>, if the busy connections stay the same.</remarks>
internal sealed class FloodLimiter(int callsPerSecond, TimeProvider time)
{
    private const int WindowsPerSecond = 10;
    private const long WindowTicks = TimeSpan.TicksPerSecond / WindowsPerSecond;

    // A call takes more processor time than a message of an open stream.
    private const int MessageCost = 1;
    private const int CallCost = 10;

    // A connection that spends more than this in a window is busy.
    private const int QuietCost = 2 * CallCost;

    private readonly Lock _gate = new();
    private readonly int _budget = callsPerSecond / WindowsPerSecond * CallCost;
    private long _window;
    private int _spent;
    private int _busyCount;
    private int _previousBusyCount;

    private long NowTicks => time.GetElapsedTime(0).Ticks;

    public Task WaitForCallAsync(Account connection, CancellationToken cancellationToken) =>
        TrySpend(connection, CallCost) ? Task.CompletedTask : WaitAsync(connection, CallCost, cancellationToken);

    public Task WaitForMessageAsync(Account connection, CancellationToken cancellationToken) =>
        TrySpend(connection, MessageCost) ? Task.CompletedTask : WaitAsync(connection, MessageCost, cancellationToken);

    /// <summary>Only the first waiting call of a connection has a timer.</summary>
    private async Task WaitAsync(Account connection, int cost, CancellationToken cancellationToken)
    {
        using SemaphoreScope turn = await connection.Queue.EnterAsync(cancellationToken);
        while (!TrySpend(connection, cost))
        {
            // Timers count whole milliseconds, so round up.
            TimeSpan untilNextWindow = TimeSpan.FromTicks(WindowTicks - (NowTicks % WindowTicks) + TimeSpan.TicksPerMillisecond);
            await Task.Delay(untilNextWindow, time, cancellationToken);
        }
    }

    private bool TrySpend(Account connection, int cost)
    {
        lock (_gate)
        {
            long window = NowTicks / WindowTicks;
            if (window != _window)
            {
                _previousBusyCount = window == _window + 1 ? _busyCount : 0;
                (_window, _spent, _busyCount) = (window, 0, 0);
            }

            if (connection.Window != window)
                (connection.Window, connection.Spent, connection.IsBusy) = (window, 0, false);
            if (connection.Spent + cost > QuietCost && !connection.IsBusy)
            {
                connection.IsBusy = true;
                _busyCount++;
            }

            bool isOverShare = connection.IsBusy && connection.Spent >= _budget / Math.Max(_busyCount, _previousBusyCount);
            if (isOverShare && _spent >= _budget)
                return false;
            connection.Spent += cost;
            _spent += cost;
            return true;
        }
    }

    /// <summary>What one connection has spent in its latest window. Only its limiter uses the members.</summary>
    public sealed class Account
    {
        public long Window { get; set; }

        public int Spent { get; set; }

        public bool IsBusy { get; set; }

        public SemaphoreSlim Queue => LazyInitializer.EnsureInitialized(ref field, static () => new SemaphoreSlim(1));
    }
}
