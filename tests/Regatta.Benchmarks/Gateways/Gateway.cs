using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Gateways;

/// <summary>Lists and watches a table as a generated client does, and counts what it receives. Not thread-safe.</summary>
internal sealed class Gateway
{
    private static readonly ByteString Table = ByteString.CopyFromUtf8("default");
    private static readonly ByteString AllKeys = ByteString.CopyFrom(0);

    private string _position = "";

    /// <summary>The size of all messages so far.</summary>
    public long ReceivedBytes { get; private set; }

    public int ListingCount { get; private set; }

    /// <returns>The number of keys.</returns>
    public async Task<int> ListAsync(KV.KVClient node)
    {
        int keys = 0;
        using AsyncServerStreamingCall<RangeResponse> call = node.IterateRange(new() { Table = Table, Key = AllKeys, RangeEnd = AllKeys });
        await foreach (RangeResponse page in call.ResponseStream.ReadAllAsync())
        {
            keys += page.Kvs.Count;
            ReceivedBytes += page.CalculateSize();
            _position = page.Position;
        }

        ListingCount++;
        return keys;
    }

    /// <summary>Watches until the key is written. If the node ends the watch, lists again and returns.</summary>
    /// <exception cref="RpcException">The node has gone.</exception>
    public async Task WatchUntilAsync(KV.KVClient node, string key)
    {
        using AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call = node.Watch();
        CreateWatch create = new() { WatchId = 1, Table = Table, Key = AllKeys, RangeEnd = AllKeys, Position = _position };
        await call.RequestStream.WriteAsync(new() { Create = create });
        await foreach (WatchResponse message in call.ResponseStream.ReadAllAsync())
        {
            ReceivedBytes += message.CalculateSize();
            if (message.End is not null)
                break;
            _position = message.Position;
            if (message.Events.Any(change => change.Kv.Key.ToStringUtf8() == key))
                return;
        }

        await ListAsync(node);
    }
}
