using Google.Protobuf;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.Etcd;
using EtcdCompare = Regatta.Protocol.Etcd.Compare;

namespace Regatta.Benchmarks.Sweep;

// Puts, transactions, deletes and leases.
internal sealed partial class Caller
{
    // etcd's default limits are 128 operations and 1.5 MiB.
    private const int MaxTransactionKeys = 100;
    private const int MaxTransactionBytes = 1_000_000;

    // A prime, so that its multiples visit every key of a set once, in scattered order.
    private const int Stride = 997;

    /// <summary>Writes every key of the set.</summary>
    public async Task FillAsync(KeySet keys)
    {
        int batchKeys = Math.Clamp(MaxTransactionBytes / keys.ValueBytes, 1, MaxTransactionKeys);
        foreach (int[] batch in Enumerable.Range(0, keys.Count).Chunk(batchKeys))
            await PutAllAsync(keys, batch);
    }

    public Task PutAsync(KeySet keys) => PutAsync(keys, _random.Next(keys.Count));

    public Task PutInTransactionAsync(KeySet keys, int count)
    {
        int first = _random.Next(keys.Count);
        return PutAllAsync(keys, Enumerable.Range(0, count).Select(index => (first + (index * Stride)) % keys.Count));
    }

    /// <summary>An update as Kubernetes makes it. Callers use different keys, so the comparison must succeed.</summary>
    public async Task PutIfUnchangedAsync(KeySet keys)
    {
        ByteString key = keys.Key(client.NextNumber() % keys.Count);
        long revision = (await RangeAsync(new() { Key = key }, 1, keys.ValueBytes)).Kvs[0].ModRevision;
        TxnResponse response = await Kv.TxnAsync(new()
        {
            Compare = { new EtcdCompare { Key = key, Target = EtcdCompare.Types.CompareTarget.Mod, ModRevision = revision } },
            Success = { new RequestOp { RequestPut = new() { Key = key, Value = NextValue(keys) } } },
            Failure = { new RequestOp { RequestRange = new() { Key = key } } },
        });
        ExpectSuccess(response.Succeeded);
    }

    public async Task FillAndDeleteAsync(KeySet keys)
    {
        await FillAsync(keys);
        await DeleteAsync(new() { Key = keys.Start, RangeEnd = keys.End }, keys.Count);
    }

    /// <summary>Every call adds a new key, so the head lies after all keys that were deleted.</summary>
    public async Task PassThroughQueueAsync(KeySet queue)
    {
        await PutAsync(queue, client.NextNumber());
        RangeResponse head = await RangeAsync(new() { Key = queue.Start, RangeEnd = queue.End, Limit = 1 }, 1, queue.ValueBytes);
        await DeleteAsync(new() { Key = head.Kvs[0].Key }, 1);
    }

    public async Task PutWithLeaseAsync(KeySet keys)
    {
        int id = client.NextNumber();
        Lease.LeaseClient leases = new(client.NextChannel());
        Expect("the lease", id, (await leases.LeaseGrantAsync(new() { ID = id, TTL = 60 })).ID);
        await Kv.PutAsync(new() { Key = keys.Key(id), Value = NextValue(keys), Lease = id });
        await leases.LeaseRevokeAsync(new() { ID = id });
    }

    /// <summary>The call replaces one value after another, in scattered order.</summary>
    public async Task<SweepCall> PrepareRewritesAtChangelogLimitAsync(KeySet keys)
    {
        await WaitForCompactedChangelogAsync(keys);
        return caller => caller.PutAsync(keys, client.NextNumber() % keys.Count * Stride % keys.Count);
    }

    private static void ExpectSuccess(bool hasSucceeded)
    {
        if (!hasSucceeded)
            throw new IOException("wrong answer: the transaction has not succeeded");
    }

    private async Task PutAsync(KeySet keys, int number) => await Kv.PutAsync(new() { Key = keys.Key(number), Value = NextValue(keys) });

    private async Task PutAllAsync(KeySet keys, IEnumerable<int> numbers)
    {
        IEnumerable<(ByteString, ByteString)> records = numbers.Select(number => (keys.Key(number), NextValue(keys)));
        ExpectSuccess(await (client.IsEtcd
            ? EtcdSite.PutAllThroughEtcdApiAsync(client.NextChannel(), records)
            : client.Site.PutAllAsync(client.NextChannel(), records)));
    }

    private async Task DeleteAsync(DeleteRangeRequest request, int expectedKeys) =>
        Expect("the number of deleted keys", expectedKeys, (await Kv.DeleteRangeAsync(request)).Deleted);
}
