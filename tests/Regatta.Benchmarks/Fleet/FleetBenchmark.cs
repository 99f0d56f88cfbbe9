using System.Diagnostics;
using System.Globalization;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Fleet;

/// <summary>Measures what follower sites cost, see <see cref="Usage"/>.</summary>
internal sealed class FleetBenchmark(SiteFleet fleet)
{
    public const string Usage =
        """
        usage: tests/bench/fleet star NODES [--regatta PATH]
               tests/bench/fleet tree RELAYS NODES LIGHT [--regatta PATH]
        star: the cost of a site, a table and a change, with 200 tables at so many real nodes that follow the leader site.
        tree: 100 tables at real nodes and light followers behind relays. Times changes until they are everywhere, compares the leader
        site's load with that of the relays alone, and makes all followers reconnect at once.
        Each site has one node. The exit code is 1 if a figure misses its gate.
        """;

    private const int RunSeconds = 20;
    private const int WarmupSeconds = 5;
    private const int LowRate = 10;
    private const int FullRate = 100;

    private bool _hasMissedGate;

    /// <returns>0: all gates are met; 1: not; 2: wrong arguments.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        Func<FleetBenchmark, Task>? run = (arguments, arguments.Skip(1).SkipLast(2).Select(ParseCount).ToArray()) switch
        {
            (["star", .., "--regatta", _], [> 0 and var nodes]) => bench => bench.StarAsync(nodes),
            (["tree", .., "--regatta", _], [> 0 and var relays, > 0 and var nodes, >= 0 and var light]) =>
                bench => bench.TreeAsync(relays, nodes, light),
            _ => null,
        };
        if (run is null || !File.Exists(arguments[^1]))
        {
            await Console.Error.WriteLineAsync(Usage);
            return 2;
        }

        // The nodes keep their precompiled code. It is slower, but compiling it again would occupy the machine for many minutes.
        Environment.SetEnvironmentVariable("DOTNET_TieredCompilation", "0");
        await using SiteFleet fleet = new(Path.GetFullPath(arguments[^1]));
        FleetBenchmark benchmark = new(fleet);
        await run(benchmark);
        return benchmark._hasMissedGate ? 1 : 0;
    }

    private static int ParseCount(string text) => int.TryParse(text, CultureInfo.InvariantCulture, out int count) ? count : -1;

    private static Task<string> SignalAsync(string signal, RegattaSite[] sites) =>
        Site.RunAsync(["kill", signal, .. sites.Select(static site => $"{site.Pids[0]}")]);

    private async Task StarAsync(int nodes)
    {
        await fleet.CreateTablesAsync(1);
        await fleet.WriteAsync(rate: 0, WarmupSeconds);
        await MeasureAsync("no follower, 1 table", rate: 0);
        await fleet.CreateTablesAsync(200);
        await fleet.WriteAsync(FullRate, WarmupSeconds);
        Cost busyAlone = await MeasureAsync("no follower", FullRate);
        Cost idleAlone = await MeasureAsync("no follower", rate: 0);
        RegattaSite[] followers = await fleet.AddSitesAsync(nodes, fleet.Leader);
        await fleet.WriteAsync(FullRate, 2 * WarmupSeconds);
        Cost busy = await MeasureAsync($"{nodes} followers", FullRate, followers);
        // A node probes less often after 30 s without reads and changes.
        Cost quiet = await MeasureAsync($"{nodes} followers in use", rate: 0, followers);
        await fleet.WriteAsync(rate: 0, 30 + WarmupSeconds - RunSeconds);
        Cost idle = await MeasureAsync($"{nodes} idle followers", rate: 0, followers);
        CheckGate("an idle site at its upstream, % of a core", (idle.Cpu - idleAlone.Cpu) / nodes, 0.1);
        CheckGate("an idle site at its upstream, bytes/s", idle.Bytes / nodes, 2000);
        Console.WriteLine($"a site in use: {(quiet.Cpu - idleAlone.Cpu) / nodes:0.000} % of a core, {quiet.Bytes / nodes:0} bytes/s");
        // With the probes: they cost a busy node less than a quiet one, so their cost cannot be subtracted.
        double microseconds = (busy.Cpu - busyAlone.Cpu) * 10_000 / nodes / FullRate;
        Console.WriteLine($"sending a change to a site: {microseconds:0} us, {(busy.Bytes - quiet.Bytes) / nodes / FullRate:0} bytes");
    }

    private async Task TreeAsync(int relayCount, int nodeCount, int lightCount)
    {
        await fleet.CreateTablesAsync(100);
        RegattaSite[] relays = await fleet.AddSitesAsync(relayCount, fleet.Leader);
        await fleet.WriteAsync(FullRate, RunSeconds);
        Cost fullAlone = await MeasureAsync("relays alone", FullRate, relays);
        Cost lowAlone = await MeasureAsync("relays alone", LowRate, relays);
        RegattaSite[] nodes = await fleet.AddSitesAsync(nodeCount, relays);
        fleet.Watch(nodes);
        LightFollower[] light = fleet.AddLightFollowers(lightCount, relays);
        await fleet.MeasurePropagationAsync(await fleet.WriteAsync(LowRate, RunSeconds));
        foreach ((int rate, Cost alone) in new[] { (LowRate, lowAlone), (FullRate, fullAlone) })
        {
            Cost cost = await MeasureAsync($"{nodeCount + lightCount} followers", rate, relays, nodes);
            LatencyHistogram times = await fleet.MeasurePropagationAsync(cost.Writes);
            CheckGate($"  until a change is everywhere, ms: median {times.PercentileMs(0.5):0}, p99", times.PercentileMs(0.99), 500);
            CheckGate("  leader site's CPU / with relays alone", cost.Cpu / alone.Cpu, 1.3);
            CheckGate("  leader site's bytes / with relays alone", cost.Bytes / alone.Bytes, 1.3);
        }

        await ReconnectAsync(relays, light);
    }

    /// <summary>Pauses all relays until their followers have given up their streams.</summary>
    private async Task ReconnectAsync(RegattaSite[] relays, LightFollower[] light)
    {
        int[] before = [.. light.Select(static follower => follower.ConnectionCount)];
        Task<TimedWrite[]> writing = fleet.WriteAsync(FullRate, RunSeconds);
        await SignalAsync("-STOP", relays);
        await Task.Delay(TimeSpan.FromSeconds(5), TimeProvider.System);
        await SignalAsync("-CONT", relays);
        TimedWrite[] writes = await writing;
        int reconnected = light.Where((follower, i) => follower.ConnectionCount > before[i]).Count();
        CheckGate($"relays paused for 5 s; {reconnected} light followers reconnected; the slowest write, ms",
            writes.Max(static write => write.Took).TotalMilliseconds, 1000);
        Console.WriteLine($"  the slowest change was everywhere after {(await fleet.MeasurePropagationAsync(writes)).MaxMs:0} ms");
    }

    /// <summary>Writes for a while, and prints the usage of the leader site and the mean of each level below it.</summary>
    private async Task<Cost> MeasureAsync(string title, int rate, params RegattaSite[][] levels)
    {
        levels = [[fleet.Leader], .. levels];
        SiteTraffic traffic = await SiteTraffic.ReadAsync(fleet.Leader);
        (ServerUsage[] before, TimeSpan selfCpu, long startedAt) = (Usages(), Environment.CpuUsage.TotalTime, Stopwatch.GetTimestamp());
        TimedWrite[] writes = await fleet.WriteAsync(rate, RunSeconds);
        (ServerUsage[] after, TimeSpan elapsed) = (Usages(), Stopwatch.GetElapsedTime(startedAt));
        double bytes = (await SiteTraffic.ReadAsync(fleet.Leader)).BytesSince(traffic) / elapsed.TotalSeconds;
        double[] cpu = [.. levels.Select((level, i) => 100 * (after[i].Cpu - before[i].Cpu) / elapsed / level.Length)];
        Console.WriteLine($"{title}, {rate} writes/s: {bytes:0} bytes/s at the leader site; "
            + $"this process uses {100 * (Environment.CpuUsage.TotalTime - selfCpu) / elapsed:0} % of a core");
        for (int i = 0; i < levels.Length; i++)
            Console.WriteLine($"  a node at depth {i}: {cpu[i]:0.00} % of a core, {(after[i].MemoryBytes >> 20) / levels[i].Length} MiB");
        return new Cost(cpu[0], bytes, writes);

        ServerUsage[] Usages() => [.. levels.Select(static level => ServerUsage.Of([.. level.SelectMany(static site => site.Pids)]))];
    }

    private void CheckGate(string label, double value, double limit)
    {
        _hasMissedGate |= value >= limit;
        Console.WriteLine($"{label}: {value:0.###} (gate {limit}){(value >= limit ? ", MISSED" : "")}");
    }

    /// <summary>The leader site's load: percent of a core, and bytes per second to and from other sites.</summary>
    private sealed record Cost(double Cpu, double Bytes, TimedWrite[] Writes);
}
