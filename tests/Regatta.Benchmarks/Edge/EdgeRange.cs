using System.Collections.Concurrent;
using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Edge;

/// <summary>The keys with one prefix, and their watch. Only <see cref="WatchAsync"/> may run beside another call.</summary>
internal sealed class EdgeRange(string table, string prefix, int keys)
{
    private const int ValueBytes = 1024;

    private readonly ByteString _table = ByteString.CopyFromUtf8(table);
    private readonly List<long> _writtenRevisions = [];
    private readonly ConcurrentQueue<long> _watchedRevisions = [];

    public string Table => table;

    /// <summary>The revision at which all keys were written.</summary>
    public long FillRevision { get; private set; }

    /// <summary>The watch got each put once and in order.</summary>
    public bool HasAllEvents => _watchedRevisions.SequenceEqual(_writtenRevisions);

    public async Task FillAsync(RegattaClient leader, CancellationToken token)
    {
        foreach (int[] batch in Enumerable.Range(0, keys).Chunk(100))
        {
            IEnumerable<RequestOp> puts = batch.Select(key =>
                new RequestOp { RequestPut = new() { Key = ByteString.CopyFromUtf8(Key(key)), Value = RandomValue() } });
            FillRevision = (long)(await leader.Kv.TxnAsync(new() { Table = _table, Success = { puts } }, token)).Header.Revision;
        }
    }

    public async Task<long> CountMissingAsync(RegattaClient follower)
    {
        (ByteString first, ByteString afterLast) = KeyRanges.OfPrefix(prefix);
        RangeRequest count = new() { Table = _table, Key = first, RangeEnd = afterLast, CountOnly = true };
        return keys - (await follower.Kv.RangeAsync(count, CancellationToken.None)).Count;
    }

    public async Task WatchAsync(RegattaClient follower, long from, CancellationToken token)
    {
        await foreach (ChangeSet changes in follower.Table(table).WatchAsync(prefix, new TablePosition(from - 1), token))
            _watchedRevisions.Enqueue(changes.Revision);
    }

    public async Task PutAsync(RegattaClient leader) =>
        _writtenRevisions.Add(await leader.Table(table).PutAsync(Key(Random.Shared.Next(keys)), RandomValue().Memory));

    /// <exception cref="IOException">The value is missing.</exception>
    public async Task GetAsync(RegattaClient follower)
    {
        string key = Key(Random.Shared.Next(keys));
        if (await follower.Table(table).GetAsync(key) is not { Value.Length: ValueBytes })
            throw new IOException($"the follower site lacks the value of {key} in {table}");
    }

    private string Key(int number) => $"{prefix}{number:D12}";

    private static ByteString RandomValue()
    {
        Span<byte> value = stackalloc byte[ValueBytes];
        Random.Shared.NextBytes(value);
        return ByteString.CopyFrom(value);
    }
}
