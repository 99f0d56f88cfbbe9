using System.Diagnostics;
using Google.Protobuf;
using Regatta.Benchmarks.Load;
using Regatta.Client;

namespace Regatta.Benchmarks.Soak;

/// <summary>The clients of one table in a soak. Not thread-safe.</summary>
internal sealed class SoakTable(string name)
{
    private const int Keys = 100;
    private const int LeaseSeconds = 60;
    private const int PutsPerRound = 14;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(4);

    private readonly byte[] _value = new byte[128];
    private int _puts;

    public LatencyHistogram Puts { get; private set; } = new();

    public LatencyHistogram Gets { get; private set; } = new();

    /// <summary>
    /// Holds a lock through the follower site, and lets another lease expire. Meanwhile it puts a key every 4 s at the leader site,
    /// and expects its event and then its value at the follower site.
    /// </summary>
    /// <exception cref="IOException">An event, a value or the lock was lost.</exception>
    public async Task RunAsync(RegattaClient leader, RegattaClient follower, CancellationToken token)
    {
        (Puts, Gets) = (new(), new());
        (IKeyValueTable leaderTable, IKeyValueTable followerTable) = (leader.Table(name), follower.Table(name));
        await Task.Delay(Random.Shared.NextDouble() * Interval, TimeProvider.System, token);
        using PeriodicTimer timer = new(Interval);
        await leader.Leases.GrantAsync(name, LeaseSeconds, token);
        await using HeldLock held = await follower.Leases.LockAsync(name, ByteString.CopyFromUtf8("lock"), LeaseSeconds, token);
        await using IAsyncEnumerator<ChangeSet> events =
            followerTable.WatchAsync("key/", new TablePosition(held.CreateRevision), token).GetAsyncEnumerator(token);
        while (Puts.Count < PutsPerRound && await timer.WaitForNextTickAsync(token))
        {
            string key = $"key/{_puts++ % Keys}";
            Random.Shared.NextBytes(_value);
            long revision = await TimedAsync(Puts, () => leaderTable.PutAsync(key, _value, token: token));
            if (!await events.MoveNextAsync() || events.Current.Revision != revision)
                throw new IOException($"the watch of {name} did not get revision {revision} next");
            if (await TimedAsync(Gets, () => followerTable.GetAsync(key, token)) is not { } record
                || !record.Value.Span.SequenceEqual(_value))
                throw new IOException($"the follower site lacks the value of revision {revision} of {name}");
        }

        if (held.Lost.IsCancellationRequested)
            throw new IOException($"the lock of {name} was lost");
    }

    private static async Task<T> TimedAsync<T>(LatencyHistogram latencies, Func<Task<T>> call)
    {
        long startedAt = Stopwatch.GetTimestamp();
        T result = await call();
        latencies.Add(Stopwatch.GetElapsedTime(startedAt));
        return result;
    }
}
