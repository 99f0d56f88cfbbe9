using System.Diagnostics;
using Google.Protobuf;
using Grpc.Net.Client;
using Regatta.Protocol.Etcd;
using LockClient = Regatta.Protocol.Etcd.Lock.LockClient;

namespace Regatta.Benchmarks.Load;

/// <summary>Many waiters at one lock, or many leases that end together, on a server with etcd's API.</summary>
internal sealed class LeaseLoad(GrpcChannel channel)
{
    private static readonly ParallelOptions Callers = new() { MaxDegreeOfParallelism = 64 };

    private readonly Lease.LeaseClient _leases = new(channel);
    private readonly KV.KVClient _kv = new(channel);
    private readonly string _name = Guid.NewGuid().ToString("N");

    /// <summary>All ask for the lock at once, and each releases it as soon as it has it.</summary>
    public async Task<TimeSpan> ContendAsync(int waiters)
    {
        LockClient locks = new(channel);
        long[] ids = new long[waiters];
        await Parallel.ForAsync(0, waiters, Callers, async (number, _) => ids[number] = await GrantAsync(3600));
        long startedAt = Stopwatch.GetTimestamp();
        await Task.WhenAll(ids.Select(async id =>
        {
            LockResponse held = await locks.LockAsync(new LockRequest { Name = ByteString.CopyFromUtf8(_name), Lease = id });
            await locks.UnlockAsync(new UnlockRequest { Key = held.Key });
        }));
        return Stopwatch.GetElapsedTime(startedAt);
    }

    /// <summary>Each lease has one key, and a TTL that ends within the same second.</summary>
    /// <returns>How late the last one has ended.</returns>
    public async Task<TimeSpan> ExpireAsync(int count)
    {
        TimeSpan end = TimeSpan.FromSeconds(10 + (count / 1000));
        long startedAt = Stopwatch.GetTimestamp();
        await Parallel.ForAsync(0, count, Callers, async (number, token) =>
        {
            long ttl = (long)(end - Stopwatch.GetElapsedTime(startedAt)).TotalSeconds;
            if (ttl < 3)
                throw new InvalidOperationException($"only {number} leases were granted in {end}");
            PutRequest put = new() { Key = ByteString.CopyFromUtf8($"{_name}/{number}"), Lease = await GrantAsync(ttl) };
            await _kv.PutAsync(put, cancellationToken: token);
        });
        await Task.Delay(end - Stopwatch.GetElapsedTime(startedAt), TimeProvider.System);
        RangeRequest countRequest =
            new() { Key = ByteString.CopyFromUtf8(_name + "/"), RangeEnd = ByteString.CopyFromUtf8(_name + "0"), CountOnly = true };
        while ((await _kv.RangeAsync(countRequest)).Count > 0)
            await Task.Delay(TimeSpan.FromMilliseconds(200), TimeProvider.System);
        return Stopwatch.GetElapsedTime(startedAt) - end;
    }

    private async Task<long> GrantAsync(long ttl) => (await _leases.LeaseGrantAsync(new LeaseGrantRequest { TTL = ttl })).ID;
}
