using System.Diagnostics;
using System.IO.Hashing;
using System.Text;
using Regatta.Benchmarks.Compare;

namespace Regatta.Benchmarks.Sweep;

/// <param name="Cost">Of one call, in the unit of the row's meter.</param>
/// <param name="P99">The 99th percentile of the calls' durations, in milliseconds.</param>
internal readonly record struct Turn(double Cost, double CallsPerSecond, double P99);

/// <summary>The measurement of one row at one store. It owns the client.</summary>
internal sealed class RowRun(SweepRow row, SweepClient client) : IDisposable
{
    private readonly List<Turn> _turns = [];
    private SweepCall? _call;

    public Turn Median =>
        new(MedianOf(static turn => turn.Cost), MedianOf(static turn => turn.CallsPerSecond), MedianOf(static turn => turn.P99));

    /// <summary>Each caller makes at least one call, so that the connections are open before the first turn.</summary>
    public async Task PrepareAsync(TimeSpan warmup)
    {
        _call = await row.PrepareAsync(CreateCaller("preparation")).WaitAsync(SweepClient.Timeout, TimeProvider.System);
        await CallAsync("warm-up", warmup, count: null);
        await row.Meter.WaitUntilIdleAsync(client.Site);
    }

    /// <summary>The site is idle before and after a turn.</summary>
    public async Task<Turn> TakeTurnAsync(TimeSpan duration)
    {
        double before = row.Meter.Read(client.Site);
        long startedAt = Stopwatch.GetTimestamp();
        TimeSpan[] calls = await CallAsync($"turn {_turns.Count}", duration, row.CallsPerTurn);
        double seconds = Stopwatch.GetElapsedTime(startedAt).TotalSeconds;
        await row.Meter.WaitUntilIdleAsync(client.Site);
        double cost = (row.Meter.Read(client.Site) - before) / calls.Length;
        if (cost <= 0)
            throw new IOException("the nodes have used nothing; written bytes are counted only if TMPDIR is on a disk");
        Array.Sort(calls);
        _turns.Add(new(cost, calls.Length / seconds, calls[calls.Length * 99 / 100].TotalMilliseconds));
        return _turns[^1];
    }

    public void Dispose() => client.Dispose();

    private double MedianOf(Func<Turn, double> figure) => Report.Median(_turns.Select(figure));

    /// <param name="count">Null: calls go on for the duration.</param>
    /// <returns>How long each call took.</returns>
    private async Task<TimeSpan[]> CallAsync(string phase, TimeSpan duration, int? count)
    {
        long startedAt = Stopwatch.GetTimestamp();
        int calls = 0;
        List<TimeSpan>[] byCaller = await Task.WhenAll(Enumerable.Range(0, row.Callers).Select(async number =>
        {
            Caller caller = CreateCaller($"{phase}, caller {number}");
            List<TimeSpan> durations = [];
            bool isDone = false;
            while (!isDone)
            {
                long calledAt = Stopwatch.GetTimestamp();
                await _call!(caller);
                durations.Add(Stopwatch.GetElapsedTime(calledAt));
                int completed = Interlocked.Increment(ref calls);
                isDone = count is null ? Stopwatch.GetElapsedTime(startedAt) >= duration : completed + row.Callers > count;
            }

            return durations;
        })).WaitAsync(duration + SweepClient.Timeout, TimeProvider.System);
        return [.. byCaller.SelectMany(static durations => durations)];
    }

    // The seed is the same at every store. It differs between rows and turns, so that no turn reads only what an earlier one has cached.
    private Caller CreateCaller(string role) => new(client, (int)XxHash32.HashToUInt32(Encoding.UTF8.GetBytes($"{row.Name}: {role}")));
}
