using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>Implements <c>IKeyValueTable</c> with the KV calls of a <c>RegattaClient</c>.</summary>
internal sealed class KeyValueTable(RegattaClient client, string name) : IKeyValueTable
{
    private readonly ByteString _tableName = ByteString.CopyFromUtf8(name);

    public string Name => name;

    public async Task<TableEntry?> GetAsync(string key, CancellationToken token)
    {
        RangeResponse response = await client.Kv.RangeAsync(new RangeRequest { Table = _tableName, Key = EncodeKey(key) }, token);
        return response.Kvs is [var pair] ? ToEntry(pair) : null;
    }

    public async IAsyncEnumerable<TableEntry> ListAsync(string prefix, [EnumeratorCancellation] CancellationToken token)
    {
        (ByteString start, ByteString rangeEnd) = KeyRanges.OfPrefix(prefix);
        await foreach (RangeResponse page in client.Kv.IterateAsync(
            new RangeRequest { Table = _tableName, Key = start, RangeEnd = rangeEnd }, token))
        {
            foreach (KeyValue pair in page.Kvs)
                yield return ToEntry(pair);
        }
    }

    public async Task<long> PutAsync(string key, ReadOnlyMemory<byte> value, CancellationToken token) =>
        (long)(await client.Kv.PutAsync(
            new PutRequest { Table = _tableName, Key = EncodeKey(key), Value = ByteString.CopyFrom(value.Span) }, token)).Header.Revision;

    public async Task<bool> TryPutAsync(string key, ReadOnlyMemory<byte> value, TableEntry? before, CancellationToken token)
    {
        // If the key did not exist before, compare with 0, which is the mod revision of a missing key.
        Compare unchanged = new()
        {
            Key = EncodeKey(key),
            Target = Compare.Types.CompareTarget.Mod,
            Result = Compare.Types.CompareResult.Equal,
            ModRevision = before?.Revision ?? 0,
        };
        RequestOp put = new() { RequestPut = new RequestOp.Types.Put { Key = EncodeKey(key), Value = ByteString.CopyFrom(value.Span) } };
        return (await client.Kv.TxnAsync(
            new TxnRequest { Table = _tableName, Compare = { unchanged }, Success = { put } }, token)).Succeeded;
    }

    public async Task<bool> DeleteAsync(string key, CancellationToken token) =>
        (await client.Kv.DeleteRangeAsync(new DeleteRangeRequest { Table = _tableName, Key = EncodeKey(key), Count = true }, token)).Deleted
        > 0;

    public async IAsyncEnumerable<TableChange> WatchAsync(string prefix, long from, [EnumeratorCancellation] CancellationToken token)
    {
        (ByteString start, ByteString rangeEnd) = KeyRanges.OfPrefix(prefix);
        await foreach (WatchResponse message in client.Kv.WatchAsync(
            new CreateWatch { Table = _tableName, Key = start, RangeEnd = rangeEnd, StartRevision = (ulong)from }, token))
        {
            foreach (WatchEvent change in message.Events)
                yield return new TableChange(change.Kv.Key.ToStringUtf8(),
                    change.Type == WatchEvent.Types.Type.Delete ? null : ToEntry(change.Kv), change.Kv.ModRevision);
        }
    }

    private static ByteString EncodeKey(string key) => ByteString.CopyFromUtf8(key);

    private static TableEntry ToEntry(KeyValue pair) => new(pair.Key.ToStringUtf8(), pair.Value.Memory, pair.ModRevision);
}
