using System.Diagnostics;
using Grpc.Net.Client;
using OxyPlot;
using OxyPlot.Axes;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Storage;
using static Regatta.Benchmarks.Load.LoadOperation;

namespace Regatta.Benchmarks.Compare;

// The loads and their gates. Values have 128 bytes. A row that says "against" compares two loads on Regatta.
internal sealed partial class Comparison
{
    private const int SmallTableKeys = 20_000;
    private const int OpenLoopCallers = 2000;
    private const int CommandsPerRun = 10;

    private async Task PutsAsync(Side ours, Side peer)
    {
        // A node returns the garbage of its start after two quiet intervals at most.
        await Task.Delay(options.RestDuration / 2, TimeProvider.System);
        _report.Add("resident memory of an idle node of three, MiB", Memory(), Gate.AtMost(90));
        await WarmUpAsync(Put, ours, peer);
        int halfRate = 0;
        foreach (int callers in (int[])[64, 256])
        {
            (double Ours, double Other) rates = await MeasureRatesAsync(ours, peer, Put, callers);
            _report.Add($"puts a second, {callers} callers", rates, Gate.RatioAtLeast(2.4));
            halfRate = Math.Max(halfRate, (int)rates.Other / 2);
        }

        _report.Add(
            "put of one caller, p50 in ms",
            await MeasurePairsAsync(ours, peer, static async side => (await side.RunAsync(Put, 1)).Latencies.PercentileMs(0.5)),
            Gate.RatioAtMost(0.8));
        _report.Add("resident memory of a node after these puts, MiB", Memory(), Gate.RatioAtMost(1.8));
        _report.Add(
            $"puts at half of the peer's highest rate ({halfRate:N0} a second), p99 in ms",
            await MeasurePairsAsync(ours, peer, async side => (await OpenLoopAsync(side, halfRate)).Latencies.PercentileMs(0.99)),
            Gate.RatioAtMost(0.8));

        (double, double) Memory() => (PerNode(ours.Site), PerNode(peer.Site));
        static double PerNode(Site site) => site.Usage.MemoryBytes / MiB / site.Pids.Length;
    }

    private static Task<LoadResult> OpenLoopAsync(Side side, int rate) =>
        (side with { Load = side.Load with { Rate = rate } }).RunAsync(Put, OpenLoopCallers);

    private async Task GetsAsync(Side ours, Side peer)
    {
        (ours, peer) = (await ours.PreloadAsync(SmallTableKeys), await peer.PreloadAsync(SmallTableKeys));
        (LoadOperation, string, double)[] reads = [(Get, "serializable", 2.5), (LinearizableGet, "linearizable", 2)];
        foreach ((LoadOperation read, string name, double gate) in reads)
        {
            await WarmUpAsync(read, ours, peer);
            _report.Add($"{name} gets a second, 64 callers", await MeasureRatesAsync(ours, peer, read, 64), Gate.RatioAtLeast(gate));
        }

        string key = new('0', LoadRequest.KeyBytes), token = Path.Combine(ours.Site.Directory, "session");
        await Site.RunAsync([.. ours.Site.GetCommand(key), "--session", token]);
        Side session = ours with { Load = ours.Load with { Session = (await File.ReadAllTextAsync(token)).Trim() } };
        _report.Add(
            "gets with a session token, against those without", await MeasureRatesAsync(session, ours, Get, 64), Gate.RatioAtLeast(0.95));
        _report.Add("reading a key with the command, ms", await MeasurePairsAsync(ours, peer, CommandAsync), Gate.RatioAtMost(2));

        async Task<double> CommandAsync(Side side)
        {
            long startedAt = Stopwatch.GetTimestamp();
            for (int run = 0; run < CommandsPerRun; run++)
                await Site.RunAsync(side.Site.GetCommand(key));
            return Stopwatch.GetElapsedTime(startedAt).TotalMilliseconds / CommandsPerRun;
        }
    }

    private async Task TablesAsync(Side ours, Side peer)
    {
        Chart chart = new(
            "200 writers at all three nodes",
            new LogarithmicAxis { Title = "tables (etcd has one key space)" },
            new LinearAxis { Title = "puts a second", Minimum = 0 });
        Dictionary<int, (double Ours, double Other)> rates = [];
        foreach (int tables in (int[])[1, 10, 30, 100])
        {
            ours = ours with { Load = WithDuration(await ours.Site.PrepareSpreadLoadAsync(tables)) };
            peer = peer with { Load = WithDuration(await peer.Site.PrepareSpreadLoadAsync(tables)) };
            if (tables <= 10)
                await WarmUpAsync(Put, ours, peer);
            rates[tables] = await MeasureRatesAsync(ours, peer, Put, 200);
            chart.Add("Regatta", isOurs: true, tables, rates[tables].Ours);
            chart.Add(peerName, isOurs: false, tables, rates[tables].Other);
        }

        _report.Add("puts a second, 200 callers over 100 tables", rates[100], Gate.RatioAtLeast(1.3));
        _report.Add("the same, against one table", (rates[100].Ours, rates[1].Ours), Gate.RatioAtLeast(0.6));
        chart.Save(options.ChartDirectory, "tables.svg");
    }

    private async Task WatchesAsync(Side ours, Side peer)
    {
        await WarmUpAsync(Put, ours, peer);
        await FanOutLoad.MeasureAsync(ours.Load with { Duration = options.Warmup }, watches: 100, writers: 8);
        foreach (int watches in (int[])[1000, 10_000])
        {
            _report.Add(
                $"events a second to {watches:N0} watches, 64 writers",
                await MeasurePairsAsync(ours, peer, side => FanOutLoad.MeasureAsync(side.Load, watches, writers: 64)),
                Gate.RatioAtLeast(1.5));
        }
    }

    private async Task LocksAsync(Side ours, Side peer)
    {
        await WarmUpAsync(Put, ours, peer);
        foreach (int waiters in (int[])[2000, 200])
        {
            _report.Add(
                $"{waiters:N0} waiters pass one lock, s",
                await MeasurePairsAsync(ours, peer, side => SecondsAsync(side, load => load.ContendAsync(waiters))),
                Gate.RatioAtMost(1));
        }
    }

    /// <summary>One pair, because a run takes up to a minute.</summary>
    private async Task LeasesAsync(Side ours, Side peer)
    {
        _report.Add(
            "20,000 leases end together, s late (one pair)", (await ExpiryDelayAsync(ours), await ExpiryDelayAsync(peer)), Gate.AtMost(5));

        static Task<double> ExpiryDelayAsync(Side side) => SecondsAsync(side, static load => load.ExpireAsync(20_000));
    }

    private static async Task<double> SecondsAsync(Side side, Func<LeaseLoad, Task<TimeSpan>> run)
    {
        using GrpcChannel channel = side.Connect();
        return (await run(new LeaseLoad(channel))).TotalSeconds;
    }

    /// <summary>Open loop, one run for each rate. A line ends at the first rate that its server does not reach.</summary>
    private async Task LatencyAsync(Side ours, Side peer)
    {
        Chart chart = new(
            "Latency of puts, open loop", new LogarithmicAxis { Title = "offered puts a second" }, new LogarithmicAxis { Title = "ms" });
        await WarmUpAsync(Put, ours, peer);
        List<Side> keepingUp = [ours, peer];
        for (int rate = 1000; keepingUp.Count > 0; rate = rate * 8 / 5)
        {
            foreach (Side side in keepingUp.ToArray())
            {
                LoadResult run = await OpenLoopAsync(side, rate);
                string name = side == ours ? "Regatta" : peerName;
                chart.Add($"{name}, p50", side == ours, rate, run.Latencies.PercentileMs(0.5));
                chart.Add($"{name}, p99", side == ours, rate, run.Latencies.PercentileMs(0.99), LineStyle.Dash);
                if (run.PerSecond < 0.95 * rate)
                    keepingUp.Remove(side);
            }
        }

        chart.Save(options.ChartDirectory, "latency.svg");
    }

    private async Task IdleTablesAsync()
    {
        OpenFileLimit files = new(20_000) { ConfiguredMaxTables = int.MaxValue };
        _report.Add("highest `limits.max-tables` with 20,000 open files", files.MaxTables, Gate.AtLeast(2000));
        await using RegattaSite site = new(options.Regatta, new() { Options = ["--limits.max-tables=1001"] });
        await site.PrepareSpreadLoadAsync(1000);
        // A table is maintained for a minute after its last commit, and then once a minute.
        TimeSpan minute = TimeSpan.FromMinutes(1);
        await Task.Delay(1.1 * minute, TimeProvider.System);
        TimeSpan before = site.Usage.Cpu;
        await Task.Delay(minute, TimeProvider.System);
        _report.Add("three nodes with 1,000 idle tables, % of a core", 100 * ((site.Usage.Cpu - before) / minute), Gate.AtMost(3));
    }

    private async Task LargeTableAsync()
    {
        await using RegattaSite largeSite = new(options.Regatta, new(Nodes: 1)), smallSite = new(options.Regatta, new(Nodes: 1));
        Side large = await (await SideOfAsync(largeSite)).PreloadAsync(10_000_000),
        small = await (await SideOfAsync(smallSite)).PreloadAsync(SmallTableKeys);
        await WarmUpAsync(Put, large, small);
        LatencyHistogram latencies = new();
        _report.Add(
            "puts at one node with 10^7 keys, against 20,000", await MeasurePairsAsync(large, small, PutAsync), Gate.RatioAtLeast(0.6));
        _report.Add("p99.9 of puts with 10^7 keys, ms", latencies.PercentileMs(0.999), Gate.AtMost(50));

        async Task<double> PutAsync(Side side)
        {
            LoadResult run = await side.RunAsync(Put, 64);
            if (side == large)
                latencies.Add(run.Latencies);
            return run.PerSecond;
        }
    }

    /// <summary>The lag comes first: after a heavy load a follower site of Go Regatta needs minutes to catch up.</summary>
    private async Task GoRegattaAsync()
    {
        Console.WriteLine();
        if (options.GoRegatta is not { } program)
        {
            Console.WriteLine("Go Regatta was not measured: --go-regatta is missing.");
            return;
        }

        Report.PrintHeader("Regatta", "Go Regatta");
        await using RegattaSite ourSite = new(options.Regatta, new()), goSite = new(program, new(IsGo: true));
        (Side ours, Side go) = (await SideOfAsync(ourSite), await SideOfAsync(goSite));
        await using (RegattaSite ourFollower = new(options.Regatta, new(Nodes: 1, Upstream: ourSite)))
        await using (RegattaSite goFollower = new(program, new(Nodes: 1, IsGo: true, Upstream: goSite)))
        {
            _report.Add("lag of a follower site at 100 puts a second, p50 in ms", await MeasurePairsAsync(
                await WithFollowerAsync(ours, ourFollower),
                await WithFollowerAsync(go, goFollower),
                static async side => (await side.RunAsync(Put, 8)).Lag!.PercentileMs(0.5)));
        }

        (ours, go) = (await ours.PreloadAsync(SmallTableKeys), await go.PreloadAsync(SmallTableKeys));
        foreach ((LoadOperation operation, string name) in new[] { (Get, "serializable gets"), (Put, "puts") })
        {
            await WarmUpAsync(operation, ours);
            _report.Add($"{name} a second, 64 callers", await MeasureRatesAsync(ours, go, operation, 64));
        }

        ours = ours with { Load = WithDuration(await ours.Site.PrepareSpreadLoadAsync(100)) };
        go = go with { Load = WithDuration(await go.Site.PrepareSpreadLoadAsync(100)) };
        await WarmUpAsync(Put, ours, go);
        _report.Add("puts a second, 200 callers over 100 tables", await MeasureRatesAsync(ours, go, Put, 200));

        static async Task<Side> WithFollowerAsync(Side side, Site follower) =>
            side with { Load = side.Load with { Rate = 100, Follower = (await follower.PrepareLeaderLoadAsync()).Endpoints[0] } };
    }
}
