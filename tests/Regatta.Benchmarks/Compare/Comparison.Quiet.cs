using Grpc.Net.Client;
using NATS.Client.KeyValueStore;
using Regatta.Benchmarks.Sites;
using static Regatta.Benchmarks.Compare.QuietMetric;

namespace Regatta.Benchmarks.Compare;

// A quiet day, on sites of one node. The leader's figures include feeding the follower. etcd's one node is compared with both.
internal sealed partial class Comparison
{
    private const int WarmupPuts = 6000;
    private const int SlowPuts = 1000;
    private const int WindowCount = 5;

    private static readonly TimeSpan PutInterval = TimeSpan.FromSeconds(1.0 / 45);

    private static readonly (QuietMetric Figure, string Name, Gate? Leader, Gate? Follower)[] QuietRows =
    [
        (MiBAtStart, "resident memory when idle, MiB", Gate.AtMost(90), Gate.AtMost(90)),
        (MiBAfterPuts, "resident memory after 7,000 puts and a rest, MiB", Gate.AtMost(105), Gate.AtMost(105)),
        (CpuMsPerPut, "processor time of a lone change, ms", Gate.RatioAtMost(0.7), Gate.RatioAtMost(0.3)),
        (IdleCpuMsPerSecond, "idle processor time, ms a second", null, Gate.RatioAtMost(1)),
        (IdleWakeUpsPerSecond, "idle wake-ups a second", null, null),
    ];

    private async Task QuietAsync(Side ourSide, Side peerSide)
    {
        await using RegattaSite follower = FollowerOf((RegattaSite)ourSide.Site);
        await using RegattaSite? peerFollower = peerSide.Site is RegattaSite baseline ? FollowerOf(baseline) : null;
        await Task.WhenAll(follower.PrepareLeaderLoadAsync(), peerFollower?.PrepareLeaderLoadAsync() ?? Task.CompletedTask);
        using GrpcChannel ourChannel = ourSide.Connect(), peerChannel = peerSide.Connect();
        QuietStore ours = StoreOf(ourSide.Site, follower, ourChannel), peer = StoreOf(peerSide.Site, peerFollower, peerChannel);
        if (options.Nats is { } program)
            await QuietWithNatsAsync(program, ours, peer, follower);
        else
            await QuietDayAsync(ours, peer);

        RegattaSite FollowerOf(RegattaSite leader) => new(leader.Program, new(Nodes: 1, Upstream: leader) { Tls = tls });

        static QuietStore StoreOf(Site leader, Site? follower, GrpcChannel channel) =>
            new([.. leader.Pids, .. follower?.Pids ?? []], (key, value) => leader.PutAsync(channel, key, value));
    }

    private async Task QuietWithNatsAsync(string program, QuietStore ours, QuietStore peer, RegattaSite follower)
    {
        await using NatsPair servers = new(program);
        (INatsKVStore origin, INatsKVStore mirror) = await servers.CreateBucketsAsync();
        QuietStore nats = new(servers.Pids, (key, value) => origin.PutAsync(key, value.Memory).AsTask());
        await QuietDayAsync(ours, peer, nats);
        // The watches come last, so that the other figures do not include them.
        await ours.MeasureLagAsync(follower.WatchAsync, SlowPuts, PutInterval / 2);
        await nats.MeasureLagAsync(key => NatsPair.WatchAsync(mirror, key), SlowPuts, PutInterval / 2);

        Console.WriteLine();
        Report.PrintHeader("Regatta", $"NATS {(await Site.RunAsync(program, "--version")).Split()[1]} with a mirror");
        Report report = new(hasGates: false);
        AddQuietRows(report, ours, nats);
        foreach ((double quantile, string name) in new[] { (0.5, "p50"), (0.99, "p99") })
        {
            report.Add(
                $"lag from acknowledgement to a watch at the follower, {name} in ms",
                (ours.Lag.PercentileMs(quantile), nats.Lag.PercentileMs(quantile)));
            report.Add(
                $"the same from the request, {name} in ms", (ours.Delivery.PercentileMs(quantile), nats.Delivery.PercentileMs(quantile)));
        }
    }

    /// <summary>All stores rest at the same time, and take their puts in turn. Reports the first two.</summary>
    private async Task QuietDayAsync(params QuietStore[] stores)
    {
        List<QuietNode> nodes = [.. stores.SelectMany(static store => store.Nodes)];
        await Task.Delay(options.RestDuration / 2, TimeProvider.System);
        nodes.ForEach(static node => node.SampleMemory(MiBAtStart));
        for (int put = 0; put < WarmupPuts; put++)
            await Task.WhenAll(stores.Select(static store => store.PutAsync()));
        await InWindowsAsync(PutSlowlyAsync, static node => node.EndPutWindow(SlowPuts / WindowCount));
        await Task.Delay(options.RestDuration, TimeProvider.System);
        await InWindowsAsync(
            () => Task.Delay(options.RestDuration / 2 / WindowCount, TimeProvider.System), static node => node.EndIdleWindow());
        nodes.ForEach(static node => node.SampleMemory(MiBAfterPuts));
        AddQuietRows(_report, stores[0], stores[1]);

        async Task PutSlowlyAsync()
        {
            using PeriodicTimer timer = new(PutInterval / stores.Length);
            for (int put = 0; put < SlowPuts / WindowCount * stores.Length && await timer.WaitForNextTickAsync(); put++)
                await stores[put % stores.Length].PutAsync();
        }

        async Task InWindowsAsync(Func<Task> run, Action<QuietNode> end)
        {
            for (int window = 0; window < WindowCount; window++)
            {
                nodes.ForEach(static node => node.BeginWindow());
                await run();
                nodes.ForEach(end);
            }
        }
    }

    private static void AddQuietRows(Report report, QuietStore ours, QuietStore other)
    {
        foreach ((QuietMetric figure, string name, Gate? leader, Gate? follower) in QuietRows)
        {
            Add($"leader: {name}", ours.Nodes[0].Samples(figure), other.Nodes[0].Samples(figure), leader);
            Add($"follower: {name}", ours.Nodes[^1].Samples(figure), other.Nodes[^1].Samples(figure), follower);
        }

        void Add(string name, IEnumerable<double> ourSamples, IEnumerable<double> otherSamples, Gate? gate)
        {
            Console.Error.WriteLine($"{name}: {Format(ourSamples)} against {Format(otherSamples)}");
            report.Add(name, (Report.Median(ourSamples), Report.Median(otherSamples)), gate);
        }

        static string Format(IEnumerable<double> samples) => string.Join(' ', samples.Select(static sample => $"{sample:F2}"));
    }
}
