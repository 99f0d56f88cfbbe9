using System.Diagnostics;
using System.Net.Sockets;
using Grpc.Core;

namespace Regatta.Benchmarks.Load;

/// <summary>Load on running nodes of Regatta or etcd, see <see cref="LoadOptions.Usage"/>.</summary>
internal static class LoadBenchmark
{
    /// <returns>0: done; 1: calls failed or found nothing; 2: wrong options.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        LoadOptions options;
        try
        {
            options = LoadOptions.Parse(arguments);
        }
        catch (FormatException e)
        {
            await Console.Error.WriteLineAsync($"load: {e.Message}\n\n{LoadOptions.Usage}");
            return 2;
        }

        try
        {
            return await RunAsync(options) ? 0 : 1;
        }
        catch (Exception e) when (e is SocketException or IOException or ArgumentException or RpcException)
        {
            await Console.Error.WriteLineAsync(
                $"load: {e.Message} (servers: {string.Join(", ", options.Endpoints)}; they must run during the whole measurement)");
            return 1;
        }
    }

    private static async Task<bool> RunAsync(LoadOptions options)
    {
        bool succeeded = true;
        if (options.Preload)
            await PreloadAsync(options);
        if (!options.Json)
            Console.WriteLine(LoadResult.Heading);
        foreach (int callers in options.Callers)
        {
            foreach (LoadOperation operation in options.Operations)
            {
                LoadResult result = await MeasureAsync(options.ForCallers(callers), operation, callers);
                Console.WriteLine(options.Json ? result.ToJson(options.Label) : result.ToRow());
                if (result.FirstError is { } error)
                    await Console.Error.WriteLineAsync($"load: {error}");
                if (result.Misses > 0)
                    await Console.Error.WriteLineAsync("load: gets found no value; --preload writes all keys first");
                succeeded &= result is { Errors: 0, Misses: 0 };
            }
        }

        return succeeded;
    }

    /// <summary>For single calls. Go Regatta needs one.</summary>
    public static DateTime Deadline() => TimeProvider.System.GetUtcNow().UtcDateTime.AddSeconds(10);

    public static async Task PreloadAsync(LoadOptions options)
    {
        int callers = options.Callers.Max();
        LoadConnection[] connections = Connect(options.ForCallers(callers), LoadOperation.Put, callers, phase: null);
        await Task.WhenAll(Start(connections));
        if (connections.Select(static connection => connection.FirstError).FirstOrDefault(static error => error is not null) is { } error)
            throw new IOException($"the keys could not be written: {error}");
    }

    public static async Task<LoadResult> MeasureAsync(LoadOptions options, LoadOperation operation, int callers)
    {
        LoadPhase phase = new();
        LoadConnection[] connections = Connect(options, operation, callers, phase);
        Task[] load = Start(connections);
        Task<LatencyHistogram>? lag = options.Follower is { } follower ? ReplicationLag.MeasureAsync(options, follower, phase) : null;
        await WaitOrFailAsync(load, Task.Delay(options.Warmup, TimeProvider.System));
        ServerUsage before = ServerUsage.Of(options.ServerPids);
        long startedAt = Stopwatch.GetTimestamp();
        phase.BeginMeasurement();
        await WaitOrFailAsync(load, Task.Delay(options.Duration, TimeProvider.System));
        phase.EndMeasurement();
        double seconds = Stopwatch.GetElapsedTime(startedAt).TotalSeconds;
        ServerUsage after = ServerUsage.Of(options.ServerPids);
        await Task.WhenAll(load);
        LatencyHistogram latencies = new();
        foreach (LoadConnection connection in connections)
            latencies.Add(connection.Latencies);
        return new LoadResult(
            operation,
            callers,
            seconds,
            latencies,
            connections.Sum(static connection => connection.Errors),
            connections.Sum(static connection => connection.Misses),
            connections.Select(static connection => connection.FirstError).FirstOrDefault(static error => error is not null),
            options.ServerPids.IsEmpty ? null : after with { Cpu = after.Cpu - before.Cpu },
            lag is null ? null : await lag);
    }

    private static LoadConnection[] Connect(LoadOptions options, LoadOperation operation, int callers, LoadPhase? phase) =>
        [.. Enumerable.Range(0, options.Connections).Select(index => new LoadConnection(options, operation, index, callers, phase))];

    private static Task[] Start(LoadConnection[] connections) =>
        [.. connections.Select(static connection =>
            Task.Factory.StartNew(connection.Run, CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default))];

    /// <summary>A connection that ends before the measurement does has failed; its exception ends the run.</summary>
    private static async Task WaitOrFailAsync(Task[] load, Task step) => await await Task.WhenAny([step, .. load]);
}
