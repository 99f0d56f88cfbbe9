using System.Collections.Immutable;
using System.Diagnostics;
using System.Net;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Compare;

// Thousands of ordinary clients, all through etcd's API.
internal sealed partial class Comparison
{
    private const int CrowdConnections = 50;

    private static readonly ByteString CrowdValue = ByteString.CopyFrom(new byte[200]);

    /// <summary>For sites of one node.</summary>
    private async Task CrowdsAsync(Side ours, Side peer)
    {
        await WarmUpAsync(LoadOperation.Put, ours, peer);
        _report.Add(
            "processor time for 1,000 watches that resume 10,000 revisions back, ms", await MeasurePairsAsync(ours, peer, ResumeCpuAsync),
            Gate.RatioAtMost(1.5));
        _report.Add(
            "processor time to deliver one change to 5,000 watchers, ms", await MeasurePairsAsync(ours, peer, DeliveryCpuAsync),
            Gate.RatioAtMost(1));

        await GrantLeasesAsync(ours, 100);
        await GrantLeasesAsync(peer, 100);
        (double Ours, double Other) few = await MeasurePairsAsync(ours, peer, LeaseCallsCpuAsync);
        await GrantLeasesAsync(ours, 30_000);
        await GrantLeasesAsync(peer, 30_000);
        (double Ours, double Other) many = await MeasurePairsAsync(ours, peer, LeaseCallsCpuAsync);
        _report.Add("processor time to grant, renew, read and revoke a lease among 30,000, ms", many);
        _report.Add("the same, against that among 100", (many.Ours, few.Ours), Gate.RatioAtMost(1.5));
    }

    /// <summary>One pair, because the restart moves the leader.</summary>
    private async Task RestartAsync(Side ours, Side peer) => _report.Add(
        "longest gap in writes while the leader restarts with 1,500 watchers, 50,000 writes after their last event, s (one pair)",
        (await RestartGapAsync(ours), await RestartGapAsync(peer)), Gate.AtMost(2));

    private static async Task<double> ResumeCpuAsync(Side side)
    {
        using GrpcChannel channel = side.Connect();
        KV.KVClient kv = new(channel);
        long start = await PutOtherKeysAsync(kv, 10_000);
        await PutWatchedKeyAsync(kv);
        // The work that follows the writes, such as a flush, must not count.
        await Task.Delay(TimeSpan.FromSeconds(1), TimeProvider.System);
        TimeSpan before = side.Site.Usage.Cpu;
        await using WatcherCrowd crowd = new(side.Load.Endpoints, watchers: 1000, CrowdConnections, start);
        await crowd.WaitForChangesAsync(1);
        return (side.Site.Usage.Cpu - before).TotalMilliseconds;
    }

    private static async Task<double> DeliveryCpuAsync(Side side)
    {
        const int changes = 20;
        using GrpcChannel channel = side.Connect();
        KV.KVClient kv = new(channel);
        await using WatcherCrowd crowd = new(side.Load.Endpoints, watchers: 5000, CrowdConnections, await PutWatchedKeyAsync(kv));
        await crowd.WaitForChangesAsync(1);
        TimeSpan before = side.Site.Usage.Cpu;
        for (int change = 1; change <= changes; change++)
        {
            await PutWatchedKeyAsync(kv);
            await crowd.WaitForChangesAsync(1 + change);
        }

        return (side.Site.Usage.Cpu - before).TotalMilliseconds / changes;
    }

    private static async Task GrantLeasesAsync(Side side, int count)
    {
        using GrpcChannel channel = side.Connect();
        Lease.LeaseClient leases = new(channel);
        await RepeatAsync(count, _ => leases.LeaseGrantAsync(new() { TTL = 3600 }).ResponseAsync);
    }

    private static async Task<double> LeaseCallsCpuAsync(Side side)
    {
        const int rounds = 300;
        using GrpcChannel channel = side.Connect();
        Lease.LeaseClient leases = new(channel);
        using AsyncDuplexStreamingCall<LeaseKeepAliveRequest, LeaseKeepAliveResponse> renewals = leases.LeaseKeepAlive();
        TimeSpan before = side.Site.Usage.Cpu;
        for (int round = 0; round < rounds; round++)
        {
            long id = (await leases.LeaseGrantAsync(new() { TTL = 3600 })).ID;
            await renewals.RequestStream.WriteAsync(new() { ID = id });
            await renewals.ResponseStream.MoveNext();
            await leases.LeaseTimeToLiveAsync(new() { ID = id });
            await leases.LeaseRevokeAsync(new() { ID = id });
        }

        return (side.Site.Usage.Cpu - before).TotalMilliseconds / rounds;
    }

    private static async Task<double> RestartGapAsync(Side side)
    {
        ImmutableArray<IPEndPoint> nodes = side.Site.EtcdEndpoints;
        IPEndPoint leader = side.Load.Endpoints[0];
        ImmutableArray<IPEndPoint> others = nodes.Remove(leader);
        using GrpcChannel channel = side.Site.Connect(others[0]);
        KV.KVClient kv = new(channel);
        await using WatcherCrowd crowd = new([leader, .. others], watchers: 1500, connections: 1500, await PutWatchedKeyAsync(kv));
        await crowd.WaitForChangesAsync(1);
        await PutOtherKeysAsync(kv, 50_000);

        Task restart = RestartAndDeliverAsync();
        TimeSpan longestGap = TimeSpan.Zero;
        while (!restart.IsCompleted)
        {
            long lastWriteAt = Stopwatch.GetTimestamp();
            await PutUntilAcknowledgedAsync(kv, ByteString.CopyFromUtf8("probe"));
            longestGap = TimeSpan.FromTicks(Math.Max(longestGap.Ticks, Stopwatch.GetElapsedTime(lastWriteAt).Ticks));
            await Task.Delay(TimeSpan.FromMilliseconds(10), TimeProvider.System);
        }

        await restart;
        return longestGap.TotalSeconds;

        async Task RestartAndDeliverAsync()
        {
            await side.Site.RestartInOrderAsync(nodes.IndexOf(leader));
            using GrpcChannel restarted = side.Site.Connect(leader);
            await side.Site.RetryAsync<long, RpcException>(() => PutWatchedKeyAsync(new KV.KVClient(restarted)));
            await crowd.WaitForChangesAsync(2);
        }
    }

    private static async Task PutUntilAcknowledgedAsync(KV.KVClient kv, ByteString key)
    {
        while (true)
        {
            try
            {
                await kv.PutAsync(new() { Key = key }, deadline: TimeProvider.System.GetUtcNow().UtcDateTime.AddMilliseconds(500));
                return;
            }
            catch (RpcException)
            {
                await Task.Delay(TimeSpan.FromMilliseconds(10), TimeProvider.System);
            }
        }
    }

    /// <returns>Its revision.</returns>
    private static async Task<long> PutWatchedKeyAsync(KV.KVClient kv) =>
        (await kv.PutAsync(new() { Key = WatcherCrowd.Key, Value = CrowdValue })).Header.Revision;

    /// <returns>The revision of the first put.</returns>
    private static async Task<long> PutOtherKeysAsync(KV.KVClient kv, int count)
    {
        long first = (await PutAsync(0)).Header.Revision;
        await RepeatAsync(count - 1, PutAsync);
        return first;

        Task<PutResponse> PutAsync(int number) =>
            kv.PutAsync(new() { Key = ByteString.CopyFromUtf8($"busy/{number % 50}"), Value = CrowdValue }).ResponseAsync;
    }

    private static Task RepeatAsync(int count, Func<int, Task> call) =>
        Parallel.ForAsync(0, count, new ParallelOptions { MaxDegreeOfParallelism = 64 }, async (number, _) => await call(number));
}
