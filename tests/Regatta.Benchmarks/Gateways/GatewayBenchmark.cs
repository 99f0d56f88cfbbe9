using System.Diagnostics;
using System.Globalization;
using System.Security.Cryptography;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Gateways;

/// <summary>Measures a crowd of gateways, see <see cref="Usage"/>.</summary>
internal static class GatewayBenchmark
{
    public const string Usage =
        """
        usage: tests/bench/gateways GATEWAYS KEYS [--regatta PATH]
        All gateways, with a connection each, list KEYS values of 128 bytes at once at a leader site of one node, which has the heap limit
        of a container of 1 GiB. Half of them then watch there, and half at a follower site. The leader site is killed when the follower
        site has everything, and that one is promoted by force. The exit code is 1 if the gateways then receive a hundredth of their
        listings or more.
        """;

    private const int KeysPerTransaction = 10_000;
    private const int ContainerMiB = 1024;
    private const int ValueBytes = 128;
    private const string LastKey = "last before the failover";
    private const string FirstKey = "first after the failover";

    /// <returns>0: the gate is met; 1: not; 2: wrong arguments.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        if (arguments is not [var gatewayText, var keyText, "--regatta", var program] || !File.Exists(program)
            || !int.TryParse(gatewayText, CultureInfo.InvariantCulture, out int count) || count < 1
            || !int.TryParse(keyText, CultureInfo.InvariantCulture, out int keys) || keys < 1)
        {
            await Console.Error.WriteLineAsync(Usage);
            return 2;
        }

        await using RegattaSite leader = new(Path.GetFullPath(program), new SiteSpec(Nodes: 1).InContainer(ContainerMiB));
        await FillAsync(leader, keys);
        await using RegattaSite follower = new(leader.Program, new SiteSpec(Nodes: 1, Upstream: leader));
        await follower.CatchUpAsync(leader);

        Gateway[] gateways = [.. Enumerable.Range(0, count).Select(static _ => new Gateway())];
        await ListAllAsync(gateways, leader, keys);
        long listedBytes = gateways.Sum(static gateway => gateway.ReceivedBytes);

        await FailOverAsync(gateways, leader, follower);
        long watchedBytes = gateways.Sum(static gateway => gateway.ReceivedBytes) - listedBytes;
        Console.WriteLine($"gateways that listed again: {gateways.Count(static gateway => gateway.ListingCount > 1)}");
        Console.WriteLine($"bytes in listings: {listedBytes}; since then (gate {listedBytes / 100}): {watchedBytes}");
        return watchedBytes < listedBytes / 100 ? 0 : 1;
    }

    private static async Task FillAsync(RegattaSite site, int keys)
    {
        await site.PrepareLeaderLoadAsync();
        using GrpcChannel channel = site.Connect(site.Endpoints[0]);
        foreach (int[] numbers in Enumerable.Range(0, keys).Chunk(KeysPerTransaction))
            await site.PutAllAsync(channel, numbers.Select(CreateRecord));
    }

    private static (ByteString Key, ByteString Value) CreateRecord(int number) =>
        (ByteString.CopyFromUtf8($"tenant-{number % 500}/route-{number}"), ByteString.CopyFrom(RandomNumberGenerator.GetBytes(ValueBytes)));

    private static async Task ListAllAsync(Gateway[] gateways, RegattaSite site, int keys)
    {
        double peakBefore = ProcessStatus.MiB(site.Pids[0], "VmHWM");
        long startedAt = Stopwatch.GetTimestamp();
        await Task.WhenAll(gateways.Select(async gateway =>
        {
            using GrpcChannel channel = site.Connect(site.Endpoints[0]);
            if (await gateway.ListAsync(new KV.KVClient(channel)) != keys)
                throw new InvalidDataException("a listing lacks keys");
        }));

        Console.WriteLine($"{gateways.Length} listings of {keys} keys: {Stopwatch.GetElapsedTime(startedAt).TotalSeconds:F1} s");
        Console.WriteLine($"peak memory of the node: {peakBefore:F0} MiB before, {ProcessStatus.MiB(site.Pids[0], "VmHWM"):F0} MiB after");
    }

    private static async Task FailOverAsync(Gateway[] gateways, RegattaSite leader, RegattaSite follower)
    {
        RegattaSite[] sites = [leader, follower];
        Task watching = Task.WhenAll(gateways.Select((gateway, index) => WatchAsync(gateway, sites[index % sites.Length], follower)));
        await NodeProcesses.RunAsync([.. leader.Command("kv put"), LastKey, "1"]);
        await follower.CatchUpAsync(leader);
        using (Process node = Process.GetProcessById(leader.Pids[0]))
            node.Kill();

        await NodeProcesses.RunAsync(follower.Command("site promote --force --old-leader-stopped --yes"));
        await NodeProcesses.RunAsync([.. follower.Command("kv put"), FirstKey, "1"]);
        await watching;
    }

    private static async Task WatchAsync(Gateway gateway, RegattaSite first, RegattaSite survivor)
    {
        try
        {
            using GrpcChannel channel = first.Connect(first.Endpoints[0]);
            await gateway.WatchUntilAsync(new KV.KVClient(channel), FirstKey);
        }
        catch (RpcException) when (first != survivor)
        {
            await WatchAsync(gateway, survivor, survivor);
        }
    }
}
