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
        SiteShape etcdApi = new(HasEtcdPort: true) { Options = ["--limits.max-watches=30000"] };
        OrderedDictionary<string, Func<Task>> parts = new()
        {
            ["puts"] = () => WithSitesAsync(new(), PutsAsync),
            ["gets"] = () => WithSitesAsync(new(), GetsAsync),
            ["tables"] = () => WithSitesAsync(new(), TablesAsync),
            ["watches"] = () => WithSitesAsync(etcdApi, WatchesAsync),
            ["locks"] = () => WithSitesAsync(etcdApi, LocksAsync),
            ["leases"] = () => WithSitesAsync(etcdApi, LeasesAsync),
            ["latency"] = () => WithSitesAsync(new(), LatencyAsync),
            ["idle"] = IdleTablesAsync,
            ["large"] = LargeTableAsync,
            // These come last, because they begin tables of their own.
            ["quiet"] = () => WithSitesAsync(new(Nodes: 1), QuietAsync),
            ["go-regatta"] = GoRegattaAsync,
        };
        (string[] known, string mode) = options.IsSecure ? (SecureParts, " with TLS and access rules") : ([.. parts.Keys], "");
        if (options.Only.Except(known).FirstOrDefault() is { } unknown)
            throw new FormatException($"there is no part '{unknown}'{mode}");
        Console.WriteLine(
            $"Medians of {options.Pairs} pairs of {options.Duration.TotalSeconds} s{mode}, {Environment.ProcessorCount} cores\n");
        Report.Begin("Regatta", peerName);
        foreach (string part in options.Only.IsEmpty ? known : known.Intersect(options.Only))
            await parts[part]();
        return !_report.HasMissedGate;
    }

    private async Task WithSitesAsync(SiteShape shape, Func<Side, Side, Task> measure)
    {
        shape = shape with { Tls = tls };
        await using RegattaSite ours = new(options.Regatta, shape);
        await using Site peer = options.StartPeer(shape);
        await measure(await SideOfAsync(ours), await SideOfAsync(peer));
    }

    private async Task<Side> SideOfAsync(Site site) => new(site, Timed(await site.AtLeaderAsync()));

    private LoadOptions Timed(LoadOptions load) => load with { Warmup = TimeSpan.FromSeconds(0.5), Duration = options.Duration };

    /// <summary>Measures both sides in turn.</summary>
    /// <returns>Their medians.</returns>
    private async Task<(double Ours, double Other)> PairsAsync(Side ours, Side other, Func<Side, Task<double>> measure)
    {
        List<(double Ours, double Other)> pairs = [];
        while (pairs.Count < options.Pairs)
            pairs.Add((await measure(ours), await measure(other)));
        return (Report.Median(pairs.Select(static pair => pair.Ours)), Report.Median(pairs.Select(static pair => pair.Other)));
    }

    private Task<(double Ours, double Other)> RatesAsync(Side ours, Side other, LoadOperation operation, int callers) =>
        PairsAsync(ours, other, async side => (await side.RunAsync(operation, callers)).PerSecond);

    private async Task WarmUpAsync(LoadOperation operation, params Side[] sides)
    {
        foreach (Side side in sides)
            await LoadBenchmark.MeasureAsync(side.Load with { Duration = options.Warmup }, operation, 64);
    }
}
