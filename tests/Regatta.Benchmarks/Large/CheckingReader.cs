using System.Diagnostics;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Large;

/// <summary>Gets about 100 random keys a second from a site's first node, and checks their values. Thread-safe.</summary>
internal sealed class CheckingReader : IAsyncDisposable
{
    private readonly PeriodicTimer _timer = new(TimeSpan.FromMilliseconds(10), TimeProvider.System);
    private readonly Task _reading;
    private long _slowestTicks;

    /// <param name="first">The number of the first key that must exist.</param>
    public CheckingReader(RegattaSite site, Dataset dataset, int first) => _reading = ReadAsync(site, dataset, first);

    public long ReadCount { get; private set; }

    /// <summary>Reads that returned another value, or none.</summary>
    public long MismatchCount { get; private set; }

    public long FailureCount { get; private set; }

    /// <summary>The duration of the slowest read since the last call.</summary>
    public TimeSpan TakeSlowest() => new(Interlocked.Exchange(ref _slowestTicks, 0));

    public async ValueTask DisposeAsync()
    {
        _timer.Dispose();
        await _reading;
    }

    private async Task ReadAsync(RegattaSite site, Dataset dataset, int first)
    {
        using GrpcChannel channel = site.Connect(site.Endpoints[0]);
        KV.KVClient client = new(channel);
        for (; await _timer.WaitForNextTickAsync(); ReadCount++)
        {
            int number = Random.Shared.Next(first, dataset.Keys);
            long startedAt = Stopwatch.GetTimestamp();
            try
            {
                RangeResponse reply = await client.RangeAsync(
                    new() { Table = ByteString.CopyFromUtf8("default"), Key = Dataset.Key(number) }, deadline: LoadBenchmark.Deadline());
                MismatchCount += reply.Kvs is [var record] && record.Value == dataset.Value(number) ? 0 : 1;
            }
            catch (RpcException e)
            {
                if (FailureCount++ < 10)
                    await Console.Error.WriteLineAsync($"a read at {site.Endpoints[0]} failed: {e.Status.Detail}");
            }

            Volatile.Write(ref _slowestTicks, Math.Max(Volatile.Read(ref _slowestTicks), Stopwatch.GetElapsedTime(startedAt).Ticks));
        }
    }
}
