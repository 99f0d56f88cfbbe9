using System.Diagnostics;
using System.IO.Hashing;
using System.Text;
using Regatta.Benchmarks.Compare;

namespace Regatta.Benchmarks.Sweep;

/// <param name="Cost">Of one call, in the unit of the row's meter.</param>
internal readonly record struct Turn(double Cost, double CallsPerSecond);

/// <summary>The measurement of one row at one store. It owns the client.</summary>
internal sealed class RowRun(SweepRow row, SweepClient client) : IDisposable
{
    private readonly List<Turn> _turns = [];
    private SweepCall? _call;

    public Turn Median =>
        new(Report.Median(_turns.Select(static turn => turn.Cost)), Report.Median(_turns.Select(static turn => turn.CallsPerSecond)));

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
        int calls = await CallAsync($"turn {_turns.Count}", duration, row.CallsPerTurn);
        double seconds = Stopwatch.GetElapsedTime(startedAt).TotalSeconds;
        await row.Meter.WaitUntilIdleAsync(client.Site);
        double cost = (row.Meter.Read(client.Site) - before) / calls;
        if (cost <= 0)
            throw new IOException("the nodes have used nothing; written bytes are counted only if TMPDIR is on a disk");
        _turns.Add(new(cost, calls / seconds));
        return _turns[^1];
    }

    public void Dispose() => client.Dispose();

    /// <param name="count">Null: calls go on for the duration.</param>
    /// <returns>The number of calls.</returns>
    private async Task<int> CallAsync(string phase, TimeSpan duration, int? count)
    {
        long startedAt = Stopwatch.GetTimestamp();
        int calls = 0;
        await Task.WhenAll(Enumerable.Range(0, row.Callers).Select(async number =>
        {
            Caller caller = CreateCaller($"{phase}, caller {number}");
            bool isDone = false;
            while (!isDone)
            {
                await _call!(caller);
                int completed = Interlocked.Increment(ref calls);
                isDone = count is null ? Stopwatch.GetElapsedTime(startedAt) >= duration : completed + row.Callers > count;
            }
        })).WaitAsync(duration + SweepClient.Timeout, TimeProvider.System);
        return calls;
    }

    // The seed is the same at every store. It differs between rows and turns, so that no turn reads only what an earlier one has cached.
    private Caller CreateCaller(string role) => new(client, (int)XxHash32.HashToUInt32(Encoding.UTF8.GetBytes($"{row.Name}: {role}")));
}
