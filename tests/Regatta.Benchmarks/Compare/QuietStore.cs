using System.Diagnostics;
using System.Security.Cryptography;
using Google.Protobuf;
using Regatta.Benchmarks.Load;

namespace Regatta.Benchmarks.Compare;

/// <summary>A store on a quiet day. Not thread-safe.</summary>
/// <param name="pids">The node that takes the puts, then the node that follows it, if there is one.</param>
internal sealed class QuietStore(IEnumerable<int> pids, Func<string, ByteString, Task> put)
{
    private const string WatchedKey = "watched";

    private static readonly TimeSpan EventTimeout = TimeSpan.FromSeconds(10);

    private int _putCount;

    public QuietNode[] Nodes { get; } = [.. pids.Select(static pid => new QuietNode(pid))];

    /// <summary>From the acknowledgement of a put to its event at the follower; 0 if the event came first.</summary>
    public LatencyHistogram Lag { get; } = new();

    /// <summary>From the request of a put to its event at the follower.</summary>
    public LatencyHistogram Delivery { get; } = new();

    /// <summary>Writes a new key.</summary>
    public Task PutAsync() => put($"{_putCount++:D16}", RandomValue());

    /// <param name="watch">Watches a key at the follower.</param>
    /// <exception cref="IOException">An event was wrong.</exception>
    /// <exception cref="TimeoutException">An event was missing.</exception>
    public async Task MeasureLagAsync(Func<string, IAsyncEnumerable<ByteString>> watch, int puts, TimeSpan interval)
    {
        // No `using`: an enumerator cannot be disposed while it waits, as it does after a timeout.
        IAsyncEnumerator<ByteString> events = watch(WatchedKey).GetAsyncEnumerator();
        for (int number = 0; number < puts; number++)
        {
            Task<bool> next = events.MoveNextAsync().AsTask();
            // The first pause lets the watch begin.
            await Task.Delay(number == 0 ? TimeSpan.FromSeconds(1) : interval, TimeProvider.System);
            (ByteString value, long sentAt) = (RandomValue(), Stopwatch.GetTimestamp());
            await put(WatchedKey, value);
            long ackedAt = Stopwatch.GetTimestamp();
            if (!await next.WaitAsync(EventTimeout, TimeProvider.System) || events.Current != value)
                throw new IOException("a watch did not get the value of the last put");
            Lag.Add(Stopwatch.GetElapsedTime(ackedAt));
            Delivery.Add(Stopwatch.GetElapsedTime(sentAt));
        }

        await events.DisposeAsync();
    }

    private static ByteString RandomValue() => ByteString.CopyFrom(RandomNumberGenerator.GetBytes(128));
}
