using System.Diagnostics;
using System.Globalization;
using System.Net;
using System.Text.Json;
using Google.Protobuf;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks;

/// <summary>
/// Many watches of the same keys on a server with etcd's API, while callers put as fast as they can. Prints how many events all watches got
/// together, and what they cost the server.
/// </summary>
internal sealed class FanOutBenchmark(Dictionary<string, string> options)
{
    private const int WatchesPerConnection = 100;

    private static readonly ByteString First = ByteString.CopyFromUtf8("fan-out/");
    private static readonly ByteString AfterLast = ByteString.CopyFromUtf8("fan-out0");

    private long _puts;

    public static async Task<int> RunAsync(string[] arguments)
    {
        await new FanOutBenchmark(arguments.Chunk(2).ToDictionary(static pair => pair[0].TrimStart('-'), static pair => pair[1]))
            .RunAsync();
        return 0;
    }

    private int Number(string name, int otherwise) =>
        options.TryGetValue(name, out string? text) ? int.Parse(text, CultureInfo.InvariantCulture) : otherwise;

    private async Task RunAsync()
    {
        int watchers = Number("watchers", 1000), seconds = Number("seconds", 10);
        string endpoint = options.GetValueOrDefault("endpoint", "127.0.0.1:2379");
        using CancellationTokenSource ending = new();
        FanOutConnection[] connections =
            [.. Enumerable.Range(0, watchers).Chunk(WatchesPerConnection)
                .Select(part => new FanOutConnection(IPEndPoint.Parse(endpoint), part.Length, First, AfterLast))];
        List<Task> running = [.. connections.Select(connection => Task.Factory.StartNew(
            () => connection.Run(ending.Token), CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default))];
        await Task.WhenAny([Task.WhenAll(connections.Select(static connection => connection.Created)), .. running]);
        using GrpcChannel channel = GrpcChannel.ForAddress("http://" + endpoint);
        running.AddRange(
            Enumerable.Range(0, Number("callers", 8)).Select(caller => PutAsync(new KV.KVClient(channel), caller, ending.Token)));
        await Task.Delay(TimeSpan.FromSeconds(Number("warmup", 5)), TimeProvider.System);
        (long events, long puts, TimeSpan cpu) before = (Events(), Volatile.Read(ref _puts), Cpu());
        long began = Stopwatch.GetTimestamp();
        await Task.Delay(TimeSpan.FromSeconds(seconds), TimeProvider.System);
        double elapsed = Stopwatch.GetElapsedTime(began).TotalSeconds;
        long events = Events() - before.events, puts = Volatile.Read(ref _puts) - before.puts;
        TimeSpan cpu = Cpu() - before.cpu;
        await ending.CancelAsync();
        await Task.WhenAll(running);
        Console.WriteLine(JsonSerializer.Serialize(new
        {
            label = options.GetValueOrDefault("label", ""),
            watchers,
            calls_per_second = Math.Round(events / elapsed),
            puts_per_second = Math.Round(puts / elapsed),
            server_cpu_us_per_call = Math.Round(cpu.TotalMicroseconds / Math.Max(1, events), 2),
        }));
        long Events() => connections.Sum(static connection => connection.Events);
    }

    private async Task PutAsync(KV.KVClient kv, int caller, CancellationToken ending)
    {
        PutRequest request = new()
        {
            Key = ByteString.CopyFromUtf8(string.Create(CultureInfo.InvariantCulture, $"fan-out/{caller}")),
            Value = ByteString.CopyFrom(new byte[Number("value-bytes", 128)]),
        };
        while (!ending.IsCancellationRequested)
        {
            await kv.PutAsync(request, cancellationToken: CancellationToken.None);
            Interlocked.Increment(ref _puts);
        }
    }

    private TimeSpan Cpu()
    {
        if (Number("server-pids", 0) is not (> 0 and var id))
            return TimeSpan.Zero;
        using Process process = Process.GetProcessById(id);
        return process.TotalProcessorTime;
    }
}
