using System.Diagnostics;
using System.Net;
using System.Text.Json;
using Google.Protobuf;
using Grpc.Net.Client;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Fleet;

/// <summary>An acknowledged put, with the timestamp of its request. All processes of a machine share that clock.</summary>
internal readonly record struct TimedWrite(int Table, long Revision, long Sent, TimeSpan Took);

/// <summary>
/// A client that writes to all tables in turn. It is a child process, so that its answers do not queue behind the work of hundreds of
/// light followers. Not thread-safe.
/// </summary>
internal sealed class FleetWriter(IPEndPoint node) : IAsyncDisposable
{
    /// <summary>The first argument of the child process.</summary>
    public const string Command = "fleet-writer";

    public static readonly ByteString Key = ByteString.CopyFromUtf8("key");
    private static readonly ByteString Value = ByteString.CopyFrom(new byte[128]);

    private readonly Process _child = Process.Start(
        new ProcessStartInfo("dotnet", [typeof(FleetWriter).Assembly.Location, Command, $"http://{node}"])
        {
            RedirectStandardInput = true,
            RedirectStandardOutput = true,
        })!;

    public static ByteString NameOf(int table) => ByteString.CopyFromUtf8(RegattaSite.TableName(table));

    /// <summary>The child process: answers each line of its input with a line of results.</summary>
    public static async Task<int> RunAsync(string address)
    {
        using GrpcChannel channel = GrpcChannel.ForAddress(address);
        while (await Console.In.ReadLineAsync() is { } line)
            Console.WriteLine(JsonSerializer.Serialize(await PutAllAsync(new(channel), JsonSerializer.Deserialize<WriteJob>(line))));
        return 0;
    }

    /// <summary>Puts at a fixed rate per second, however long the answers take.</summary>
    /// <exception cref="IOException">A put has failed.</exception>
    public async Task<TimedWrite[]> WriteAsync(int tables, int rate, int seconds)
    {
        await _child.StandardInput.WriteLineAsync(JsonSerializer.Serialize(new WriteJob(tables, rate, seconds)));
        string results = await _child.StandardOutput.ReadLineAsync() ?? throw new IOException("the writer has ended");
        return JsonSerializer.Deserialize<TimedWrite[]>(results)!;
    }

    public async ValueTask DisposeAsync()
    {
        _child.Kill();
        await _child.WaitForExitAsync();
        _child.Dispose();
    }

    private static async Task<TimedWrite[]> PutAllAsync(KV.KVClient client, WriteJob job)
    {
        (int tables, int rate, int seconds) = job;
        List<Task<TimedWrite>> writes = [];
        Task end = Task.Delay(TimeSpan.FromSeconds(seconds), TimeProvider.System);
        for (long startedAt = Stopwatch.GetTimestamp(); writes.Count < rate * seconds; writes.Add(PutAsync(client, writes.Count % tables)))
        {
            if (TimeSpan.FromSeconds(writes.Count) / rate - Stopwatch.GetElapsedTime(startedAt) is { Ticks: > 0 } delay)
                await Task.Delay(delay, TimeProvider.System);
        }

        await end;
        return await Task.WhenAll(writes);
    }

    private static async Task<TimedWrite> PutAsync(KV.KVClient client, int table)
    {
        long sentAt = Stopwatch.GetTimestamp();
        PutResponse reply = await client.PutAsync(new() { Table = NameOf(table), Key = Key, Value = Value });
        return new TimedWrite(table, (long)reply.Header.Revision, sentAt, Stopwatch.GetElapsedTime(sentAt));
    }

    private readonly record struct WriteJob(int Tables, int Rate, int Seconds);
}
