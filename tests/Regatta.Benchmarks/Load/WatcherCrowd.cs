using System.Collections.Immutable;
using System.Net;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// Clients of etcd's API that watch one key, each on a stream of its own. One that loses its node resumes at the next node, after the last
/// revision that it has received, as etcd's clients do.
/// </summary>
internal sealed class WatcherCrowd : IAsyncDisposable
{
    public static readonly ByteString Key = ByteString.CopyFromUtf8("quiet");

    private static readonly TimeSpan WaitTimeout = TimeSpan.FromMinutes(3);
    private static readonly TimeSpan ReconnectDelay = TimeSpan.FromMilliseconds(100);

    private readonly CancellationTokenSource _stop = new();
    private readonly GrpcChannel[][] _channels;
    private readonly Task[] _watchers;
    private long _eventCount;

    /// <param name="nodes">All watchers begin at the first.</param>
    public WatcherCrowd(ImmutableArray<IPEndPoint> nodes, int watchers, int connections, long startRevision)
    {
        _channels = [.. Enumerable.Range(0, connections).Select(_ => nodes.Select(Connect).ToArray())];
        _watchers = [.. Enumerable.Range(0, watchers).Select(number => WatchAsync(_channels[number % connections], startRevision))];
    }

    /// <summary>Completes when each watcher has received so many changes.</summary>
    public async Task WaitForChangesAsync(int count)
    {
        long startedAt = TimeProvider.System.GetTimestamp();
        while (Volatile.Read(ref _eventCount) < (long)count * _watchers.Length)
        {
            if (Array.Find(_watchers, static watcher => watcher.IsFaulted) is { } failed)
                await failed;
            if (TimeProvider.System.GetElapsedTime(startedAt) > WaitTimeout)
                throw new TimeoutException($"{_watchers.Length} watchers have received only {_eventCount} events");
            await Task.Delay(TimeSpan.FromMilliseconds(5), TimeProvider.System);
        }
    }

    public async ValueTask DisposeAsync()
    {
        await _stop.CancelAsync();
        await Task.WhenAll(_watchers);
        foreach (GrpcChannel channel in _channels.SelectMany(static channels => channels))
            channel.Dispose();
        _stop.Dispose();
    }

    private static GrpcChannel Connect(IPEndPoint node) => GrpcChannel.ForAddress($"http://{node}");

    private async Task WatchAsync(GrpcChannel[] nodes, long nextRevision)
    {
        for (int attempt = 0; !_stop.IsCancellationRequested; attempt++)
        {
            try
            {
                using AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call =
                    new Watch.WatchClient(nodes[attempt % nodes.Length]).Watch(cancellationToken: _stop.Token);
                await call.RequestStream.WriteAsync(new() { CreateRequest = new() { Key = Key, StartRevision = nextRevision } });
                await foreach (WatchResponse response in call.ResponseStream.ReadAllAsync())
                {
                    if (response.Canceled)
                        throw new IOException($"a watch was cancelled: {response}");
                    if (response.Events is [.., var last])
                        nextRevision = last.Kv.ModRevision + 1;
                    Interlocked.Add(ref _eventCount, response.Events.Count);
                }
            }
            catch (Exception e) when (e is RpcException or OperationCanceledException)
            {
                await Task.Delay(ReconnectDelay, TimeProvider.System);
            }
        }
    }
}
