using Grpc.Core;
using NATS.Client.Core;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Compare;

/// <summary>
/// Compares Regatta with a peer, see <see cref="CompareOptions.Usage"/>. Each part starts new sites. The table goes to standard output,
/// and each single run to standard error.
/// </summary>
internal sealed partial class Comparison(CompareOptions options, string peerName, SiteCertificates? tls)
{
    private const double MiB = 1 << 20;

    private static readonly string[] SecureParts = ["puts", "gets", "tables", "latency", "quiet"];

    private readonly Report _report = new(hasGates: options.Etcd is not null);

    /// <returns>0: all gates are met; 1: one is missed; 2: wrong options, or a server failed.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        try
        {
            CompareOptions options = CompareOptions.Parse(arguments);
            string peer = options.Etcd is { } etcd ? await EtcdSite.NameAsync(etcd) : "baseline";
            using SiteCertificates? tls = options.IsSecure ? await SiteCertificates.CreateAsync(options.Regatta) : null;
            return await new Comparison(options, peer, tls).RunAsync() ? 0 : 1;
        }
        catch (Exception e) when (e is FormatException or IOException or RpcException or NatsException or TimeoutException)
        {
            await Console.Error.WriteLineAsync($"compare: {e.Message}{(e is FormatException ? "\n\n" + CompareOptions.Usage : "")}");
            return 2;
        }
    }

    private async Task<bool> RunAsync()
    {
        SiteSpec etcdApi = new(HasEtcdPort: true) { Options = ["--limits.max-watches=30000"] };
        OrderedDictionary<string, Func<Task>> parts = new()
        {
            ["puts"] = () => WithSitesAsync(new(), PutsAsync),
            ["gets"] = () => WithSitesAsync(new(), GetsAsync),
            ["tables"] = () => WithSitesAsync(new(), TablesAsync),
            ["watches"] = () => WithSitesAsync(etcdApi, WatchesAsync),
            ["locks"] = () => WithSitesAsync(etcdApi, LocksAsync),
            ["leases"] = () => WithSitesAsync(etcdApi, LeasesAsync),
            ["crowds"] = () => WithSitesAsync(etcdApi with { Nodes = 1 }, CrowdsAsync),
            ["restart"] = () => WithSitesAsync(etcdApi, RestartAsync),
            ["latency"] = () => WithSitesAsync(new(), LatencyAsync),
            ["idle"] = IdleTablesAsync,
            ["large"] = LargeTableAsync,
            // These come last, because they begin tables of their own.
            ["quiet"] = () => WithSitesAsync(new(Nodes: 1), QuietAsync),
            ["go-regatta"] = GoRegattaAsync,
        };
        (string[] partNames, string mode) = options.IsSecure ? (SecureParts, " with TLS and access rules") : ([.. parts.Keys], "");
        if (options.Parts.Except(partNames).FirstOrDefault() is { } unknown)
            throw new FormatException($"there is no part '{unknown}'{mode}");
        Console.WriteLine(
            $"Medians of {options.Pairs} pairs of {options.Duration.TotalSeconds} s{mode}, {Environment.ProcessorCount} cores\n");
        Report.PrintHeader("Regatta", peerName);
        foreach (string part in options.Parts.IsEmpty ? partNames : partNames.Intersect(options.Parts))
            await parts[part]();
        return !_report.HasMissedGate;
    }

    private async Task WithSitesAsync(SiteSpec spec, Func<Side, Side, Task> measure)
    {
        spec = spec with { Tls = tls };
        await using RegattaSite ours = new(options.Regatta, spec);
        await using Site peer = options.StartPeer(spec);
        await measure(await SideOfAsync(ours), await SideOfAsync(peer));
    }

    private async Task<Side> SideOfAsync(Site site) => new(site, WithDuration(await site.PrepareLeaderLoadAsync()));

    private LoadOptions WithDuration(LoadOptions load) => load with { Warmup = TimeSpan.FromSeconds(0.5), Duration = options.Duration };

    /// <summary>Measures both sides in turn.</summary>
    /// <returns>Their medians.</returns>
    private async Task<(double Ours, double Other)> MeasurePairsAsync(Side ours, Side other, Func<Side, Task<double>> measure)
    {
        List<(double Ours, double Other)> pairs = [];
        while (pairs.Count < options.Pairs)
            pairs.Add((await measure(ours), await measure(other)));
        return (Report.Median(pairs.Select(static pair => pair.Ours)), Report.Median(pairs.Select(static pair => pair.Other)));
    }

    private Task<(double Ours, double Other)> MeasureRatesAsync(Side ours, Side other, LoadOperation operation, int callers) =>
        MeasurePairsAsync(ours, other, async side => (await side.RunAsync(operation, callers)).PerSecond);

    private async Task WarmUpAsync(LoadOperation operation, params Side[] sides)
    {
        foreach (Side side in sides)
            await LoadBenchmark.MeasureAsync(side.Load with { Duration = options.Warmup }, operation, 64);
    }
}
