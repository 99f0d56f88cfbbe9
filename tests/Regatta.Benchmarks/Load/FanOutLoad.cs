using System.Diagnostics;
using Google.Protobuf;

namespace Regatta.Benchmarks.Load;

/// <summary>Many watches of the same keys by etcd's API, each on a stream of its own, while callers put as fast as they can.</summary>
internal static class FanOutLoad
{
    private const int Connections = 10;

    // The keys of a load are numbers with leading zeros.
    private static readonly ByteString StartKey = ByteString.CopyFromUtf8("0");
    private static readonly ByteString EndKey = ByteString.CopyFromUtf8("1");

    /// <returns>The events a second that all watches got together.</returns>
    public static async Task<double> MeasureAsync(LoadOptions options, int watches, int writers)
    {
        using CancellationTokenSource stop = new();
        FanOutConnection[] connections = [.. Enumerable.Range(0, Connections)
            .Select(_ => new FanOutConnection(options.Endpoints[0], watches / Connections, StartKey, EndKey))];
        Task[] running = [.. connections.Select(connection => Task.Factory.StartNew(
            () => connection.Run(stop.Token), CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default))];
        await await Task.WhenAny([Task.WhenAll(connections.Select(static connection => connection.Created)), .. running]);
        Task<LoadResult> puts = LoadBenchmark.MeasureAsync(options, LoadOperation.Put, writers);
        await Task.Delay(options.Warmup, TimeProvider.System);
        (long before, long startedAt) = (Events(), Stopwatch.GetTimestamp());
        await Task.Delay(options.Duration, TimeProvider.System);
        double perSecond = (Events() - before) / Stopwatch.GetElapsedTime(startedAt).TotalSeconds;
        await stop.CancelAsync();
        await Task.WhenAll(running);
        await Console.Error.WriteLineAsync((await puts).ToRow());
        // The server closes the streams now, which must not disturb the next run.
        await Task.Delay(TimeSpan.FromMilliseconds(watches / 4), TimeProvider.System);
        return perSecond;

        long Events() => connections.Sum(static connection => connection.Events);
    }
}
