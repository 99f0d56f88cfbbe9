using System.Text.Json;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Sweep;

// Reads of random keys and ranges are serializable unless their name says otherwise. Reads of a whole set are linearizable.
internal sealed partial class Caller
{
    private const int PageKeys = 500;

    public async Task<RangeResponse> RangeAsync(RangeRequest request, int expectedKeys, int expectedValueBytes)
    {
        RangeResponse response = await Kv.RangeAsync(request);
        ExpectKeys(response.Kvs, expectedKeys, expectedValueBytes);
        return response;
    }

    public Task GetAsync(KeySet keys) => RangeAsync(AnyGet(keys), 1, keys.ValueBytes);

    public Task GetLinearizableAsync(KeySet keys) => RangeAsync(new() { Key = AnyKey(keys) }, 1, keys.ValueBytes);

    public async Task GetInTransactionAsync(KeySet keys, int count)
    {
        IEnumerable<RequestOp> gets = Enumerable.Range(0, count).Select(_ => new RequestOp { RequestRange = AnyGet(keys) });
        TxnResponse response = await Kv.TxnAsync(new() { Success = { gets } });
        ExpectKeys([.. response.Responses.SelectMany(static get => get.ResponseRange.Kvs)], count, keys.ValueBytes);
    }

    public Task GetAsJsonAsync(KeySet keys) => PostRangeAsync(new { key = AnyKey(keys).ToBase64(), serializable = true }, 1);

    public Task ListAsync(KeySet keys, int count) => RangeAsync(AnyRange(keys, count), count, keys.ValueBytes);

    public Task ListAsJsonAsync(KeySet keys, int count)
    {
        RangeRequest range = AnyRange(keys, count);
        return PostRangeAsync(new { key = range.Key.ToBase64(), range_end = range.RangeEnd.ToBase64(), serializable = true }, count);
    }

    public Task ListNamesAsync(KeySet keys, int count) => ListNamesAsync(AnyRange(keys, count), count);

    public Task ListAllNamesAsync(KeySet keys) => ListNamesAsync(keys.All(), keys.Count);

    public async Task ListLastAsync(KeySet keys)
    {
        RangeRequest request = keys.All();
        (request.Limit, request.SortOrder) = (1, RangeRequest.Types.SortOrder.Descend);
        if ((await RangeAsync(request, 1, keys.ValueBytes)).Kvs[0].Key != keys.Key(keys.Count - 1))
            throw new IOException("wrong answer: the key is not the last one");
    }

    /// <param name="revision">0: the revision of the first page, as Kubernetes lists.</param>
    public async Task ListInPagesAsync(KeySet keys, long revision)
    {
        for (int first = 0; first < keys.Count; first += PageKeys)
        {
            RangeRequest request = new() { Key = keys.Key(first), RangeEnd = keys.End, Limit = PageKeys, Revision = revision };
            RangeResponse page = await RangeAsync(request, Math.Min(PageKeys, keys.Count - first), keys.ValueBytes);
            revision = revision == 0 ? page.Header.Revision : revision;
            Expect("the number of values that are newer than the list", 0, page.Kvs.Count(pair => pair.ModRevision > revision));
        }
    }

    /// <summary>The range differs from call to call, so that a store cannot answer with an earlier count.</summary>
    public async Task CountAsync(KeySet keys, int count)
    {
        RangeRequest request = AnyRange(keys, count);
        request.CountOnly = true;
        Expect("the count", count, (await RangeAsync(request, 0, 0)).Count);
    }

    private RangeRequest AnyGet(KeySet keys) => new() { Key = AnyKey(keys), Serializable = true };

    private RangeRequest AnyRange(KeySet keys, int count)
    {
        int first = _random.Next(keys.Count - count + 1);
        return new() { Key = keys.Key(first), RangeEnd = keys.Key(first + count), Serializable = true };
    }

    private async Task ListNamesAsync(RangeRequest request, int count)
    {
        request.KeysOnly = true;
        await RangeAsync(request, count, expectedValueBytes: 0);
    }

    private async Task PostRangeAsync(object request, int expectedKeys)
    {
        using StringContent body = ToJson(request);
        using HttpResponseMessage response = await client.Http.PostAsync("/v3/kv/range", body);
        JsonElement answer = await response.EnsureSuccessStatusCode().Content.ReadFromJsonAsync<JsonElement>();
        Expect("the number of keys", expectedKeys, answer.TryGetProperty("kvs", out JsonElement found) ? found.GetArrayLength() : 0);
    }
}
