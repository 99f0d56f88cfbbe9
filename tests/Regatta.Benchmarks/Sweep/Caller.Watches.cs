using Grpc.Core;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.Etcd;
using WatchCall = Grpc.Core.AsyncDuplexStreamingCall<Regatta.Protocol.Etcd.WatchRequest, Regatta.Protocol.Etcd.WatchResponse>;

namespace Regatta.Benchmarks.Sweep;

// Every watch has a stream of its own.
internal sealed partial class Caller
{
    /// <summary>Receives the changes after a past revision, which must be one for each key.</summary>
    public async Task CatchUpAsync(KeySet keys, long revision, bool hasPrevKv)
    {
        using WatchCall watch =
            await WatchAsync(new() { Key = keys.Start, RangeEnd = keys.End, StartRevision = revision + 1, PrevKv = hasPrevKv });
        int received = 0;
        while (received < keys.Count)
            received += await ReceiveEventsAsync(watch, keys.ValueBytes, hasPrevKv);
        Expect("the number of events", keys.Count, received);
    }

    /// <summary>Opens watches on the first key. The call writes that key, and ends when every watch has the change.</summary>
    public async Task<SweepCall> PrepareDeliveryAsync(KeySet keys, int streams)
    {
        WatchCall[] watches = await Task.WhenAll(Enumerable.Range(0, streams).Select(_ => WatchAsync(new() { Key = keys.Key(0) })));
        await Task.WhenAll(watches.Select(ReceiveAsync));
        return caller => Task.WhenAll(watches.Select(ReceiveChangeAsync).Append(caller.PutAsync(keys, 0)));

        async Task ReceiveChangeAsync(WatchCall watch) =>
            Expect("the number of events", 1, await ReceiveEventsAsync(watch, keys.ValueBytes, hasPrevKv: false));
    }

    private static async Task<WatchResponse> ReceiveAsync(WatchCall watch) =>
        await watch.ResponseStream.MoveNext() ? watch.ResponseStream.Current : throw new IOException("the stream of a watch has ended");

    /// <returns>The number of events in the next message.</returns>
    private static async Task<int> ReceiveEventsAsync(WatchCall watch, int valueBytes, bool hasPrevKv)
    {
        WatchResponse response = await ReceiveAsync(watch);
        if (response.Canceled)
            throw new IOException($"a watch was cancelled: {response}");
        foreach (Event change in response.Events)
        {
            Expect("the size of a value", valueBytes, change.Kv.Value.Length);
            Expect("the size of a previous value", hasPrevKv ? valueBytes : 0, change.PrevKv?.Value.Length ?? 0);
        }

        return response.Events.Count;
    }

    private async Task<WatchCall> WatchAsync(WatchCreateRequest request)
    {
        WatchCall watch = new Watch.WatchClient(client.NextChannel()).Watch();
        await watch.RequestStream.WriteAsync(new() { CreateRequest = request });
        return watch;
    }

    /// <summary>Completes when Regatta's changelog has lost the first writes. etcd has no such limit.</summary>
    private async Task WaitForCompactedChangelogAsync(KeySet keys)
    {
        if (client.Site is not RegattaSite)
            return;
        await client.Site.RetryAsync<long, IOException>(async () =>
        {
            using WatchCall watch = await WatchAsync(new() { Key = keys.Start, RangeEnd = keys.End, StartRevision = 2 });
            WatchResponse response = await ReceiveAsync(watch);
            while (response is { Canceled: false, Events.Count: 0 })
                response = await ReceiveAsync(watch);
            return response.CompactRevision > 0 ? response.CompactRevision : throw new IOException("its changelog is below its limit");
        });
    }
}
