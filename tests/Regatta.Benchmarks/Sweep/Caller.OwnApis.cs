using System.Net.Http.Headers;
using System.Text.Json;
using Google.Protobuf;
using Regatta.Benchmarks.Sites;
using V1 = Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Sweep;

// Calls through each store's own APIs. At Regatta those are regatta.v1 and its HTTP API.
internal sealed partial class Caller
{
    private static readonly ByteString DefaultTable = ByteString.CopyFromUtf8("default");

    private V1.KV.KVClient V1Kv => new(client.NextChannel());

    public Task GetThroughOwnApiAsync(KeySet keys, bool isLinearizable)
    {
        if (client.IsEtcd)
            return isLinearizable ? GetLinearizableAsync(keys) : GetAsync(keys);
        return RangeThroughV1Async(new() { Table = DefaultTable, Key = AnyKey(keys), Linearizable = isLinearizable }, 1, keys.ValueBytes);
    }

    public Task ListThroughOwnApiAsync(KeySet keys, int count)
    {
        if (client.IsEtcd)
            return ListAsync(keys, count);
        int first = _random.Next(keys.Count - count + 1);
        V1.RangeRequest request = new() { Table = DefaultTable, Key = keys.Key(first), RangeEnd = keys.Key(first + count) };
        return RangeThroughV1Async(request, count, keys.ValueBytes);
    }

    public Task PutThroughOwnApiAsync(KeySet keys) =>
        client.Site.PutAsync(client.NextChannel(), keys.Name(_random.Next(keys.Count)), NextValue(keys));

    public async Task GetOverHttpAsync(KeySet keys)
    {
        if (client.IsEtcd)
        {
            await GetAsJsonAsync(keys);
            return;
        }

        byte[] value = await client.Http.GetByteArrayAsync(PathOf(keys));
        Expect("the size of a value", keys.ValueBytes, value.Length);
    }

    public async Task PutOverHttpAsync(KeySet keys)
    {
        ByteString value = NextValue(keys);
        using HttpRequestMessage request = client.IsEtcd
            ? new(HttpMethod.Post, "/v3/kv/put") { Content = ToJson(new { key = AnyKey(keys).ToBase64(), value = value.ToBase64() }) }
            : new(HttpMethod.Put, PathOf(keys)) { Content = new ReadOnlyMemoryContent(value.Memory) };
        using HttpResponseMessage response = await client.Http.SendAsync(request);
        response.EnsureSuccessStatusCode();
    }

    /// <summary>The call writes to any of so many tables. etcd has one key space, so there each table is a prefix.</summary>
    public async Task<SweepCall> PrepareTablesAsync(KeySet keys, int tables)
    {
        await client.Site.PrepareSpreadLoadAsync(tables);
        return caller => caller.PutIntoAnyTableAsync(keys, tables);
    }

    private static StringContent ToJson(object request) =>
        new(JsonSerializer.Serialize(request), new MediaTypeHeaderValue("application/json"));

    private string PathOf(KeySet keys) => $"/v1/kv/default/{keys.Name(_random.Next(keys.Count))}";

    private async Task RangeThroughV1Async(V1.RangeRequest request, int expectedKeys, int expectedValueBytes)
    {
        V1.RangeResponse response = await V1Kv.RangeAsync(request);
        Expect("the number of keys of the right size", expectedKeys, response.Kvs.Count(pair => pair.Value.Length == expectedValueBytes));
    }

    private async Task PutIntoAnyTableAsync(KeySet keys, int tables)
    {
        string table = RegattaSite.TableName(_random.Next(tables));
        if (client.IsEtcd)
            await PutAsync(keys with { Prefix = table });
        else
            await V1Kv.PutAsync(new() { Table = ByteString.CopyFromUtf8(table), Key = AnyKey(keys), Value = NextValue(keys) });
    }
}
