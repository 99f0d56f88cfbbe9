using OxyPlot;
using OxyPlot.Axes;
using Regatta.Benchmarks.Compare;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Large;

/// <summary>Measures random gets by table size. All stores of one size take turns with a small table, to cancel out noise.</summary>
internal sealed class ReadRates(LargeOptions options, Report report)
{
    private const string FullNodeName = "Regatta";
    private const string EdgeNodeName = "Regatta, 192 MiB";
    private const int SmallTableKeys = 20_000;
    private const int Callers = 64;
    private const int Rounds = 3;

    private static readonly int[] Sizes = [1_000_000, 10_000_000, 50_000_000];

    private readonly List<GrowingPeer> _peers = [];
    private readonly Chart _chart = new(
        "Random gets at one node, 64 callers",
        new LogarithmicAxis { Title = "keys" }, new LinearAxis { Title = "gets a second", Minimum = 0 });

    public async Task RunAsync(int maxKeys)
    {
        Report.PrintHeader("gets a second", "against");
        try
        {
            await StartPeersAsync();
            await WithTableAsync(SmallTableKeys, async small =>
            {
                await MeasureAsync([.. small, .. await GrowPeersAsync(SmallTableKeys)], references: []);
                foreach (int keys in Sizes.Where(size => size < maxKeys).Append(maxKeys))
                {
                    Store[] peers = await GrowPeersAsync(keys);
                    await WithTableAsync(keys, large => CompareAsync(large, small, peers));
                }
            });
        }
        finally
        {
            foreach (GrowingPeer peer in _peers)
                await peer.Site.DisposeAsync();
        }
    }

    private async Task StartPeersAsync()
    {
        TimeSpan budget = TimeSpan.FromSeconds(options.LoadSeconds);
        if (options.Etcd is { } etcd)
            _peers.Add(new(await EtcdSite.NameAsync(etcd), new EtcdSite(etcd, 1, tls: null, $"--quota-backend-bytes={64L << 30}"), budget));
        if (options.GoRegatta is { } go)
            _peers.Add(new("Go Regatta", new RegattaSite(go, new(Nodes: 1, IsGo: true)), budget));
    }

    /// <summary>Measures and stops the peers that do not reach this size in time, and returns the others.</summary>
    private async Task<Store[]> GrowPeersAsync(int keys)
    {
        foreach (GrowingPeer peer in _peers.ToArray())
        {
            bool hasAll = await peer.GrowAsync(keys);
            await Console.Error.WriteLineAsync($"{peer.Name} has loaded {peer.Keys:N0} keys in {peer.LoadTime.TotalSeconds:F0} s");
            if (hasAll)
                continue;
            await MeasureAsync([new(peer.Name, peer.Site, peer.Keys)], references: []);
            _peers.Remove(peer);
            await peer.Site.DisposeAsync();
        }

        return [.. _peers.Select(peer => new Store(peer.Name, peer.Site, keys))];
    }

    /// <summary>Loads a table at a leader site, and at a follower site that has the limits of a small container.</summary>
    private async Task WithTableAsync(int keys, Func<Store[], Task> measure)
    {
        await using RegattaSite leader = new(options.Regatta, new(Nodes: 1));
        await leader.PrepareLeaderLoadAsync();
        await new Dataset(keys).PipeAsync(leader, "import - --replace --yes");
        await using RegattaSite edge = new(options.Regatta, new SiteSpec(Nodes: 1, Upstream: leader).InContainer(192))
        {
            StartTimeout = TimeSpan.FromMinutes(30),
        };
        await edge.CatchUpAsync(leader);
        await measure([new(FullNodeName, leader, keys), new(EdgeNodeName, edge, keys)]);
    }

    private async Task CompareAsync(Store[] large, Store[] small, Store[] peers)
    {
        int keys = large[0].Keys;
        Dictionary<Store, double> rates = await MeasureAsync([.. large, .. peers], small);
        foreach ((Store store, Store reference, double gate) in large.Zip(small, [0.35, 0.25]))
        {
            report.Add(
                $"{store.Name}, {keys:N0} keys, against {SmallTableKeys:N0}", (rates[store], rates[reference]),
                keys == 50_000_000 ? Gate.RatioAtLeast(gate) : null);
        }

        foreach (Store peer in peers)
        {
            report.Add(
                $"{FullNodeName}, {keys:N0} keys, against {peer.Name}", (rates[large[0]], rates[peer]),
                keys == 10_000_000 && peer.Site is EtcdSite ? Gate.RatioAtLeast(2) : null);
        }
    }

    /// <returns>The median rates. Those of the references are neither printed nor drawn.</returns>
    private async Task<Dictionary<Store, double>> MeasureAsync(Store[] stores, Store[] references)
    {
        foreach (Store store in stores)
            await store.GetAsync(TimeSpan.FromSeconds(8));
        Dictionary<Store, List<double>> runs = stores.Concat(references).ToDictionary(static key => key, static _ => new List<double>());
        foreach (Store store in Enumerable.Repeat(runs.Keys, Rounds).SelectMany(static round => round))
            runs[store].Add(await store.GetAsync(TimeSpan.FromSeconds(3)));
        Dictionary<Store, double> rates = runs.ToDictionary(static pair => pair.Key, static pair => Report.Median(pair.Value));
        foreach (Store store in stores)
        {
            string sizes = $"{store.Site.Usage.MemoryBytes >> 20:N0} MiB of memory, {await store.Site.DiskMiBAsync():N0} of disk";
            report.Add($"{store.Name}, {store.Keys:N0} keys ({sizes})", (rates[store], double.NaN));
            LineStyle style = store.Name == FullNodeName || store.Site is EtcdSite ? LineStyle.Solid : LineStyle.Dash;
            _chart.Add(store.Name, isOurs: store.Name is FullNodeName or EdgeNodeName, store.Keys, rates[store], style);
        }

        _chart.Save(options.ChartDirectory, "sizes.svg");
        return rates;
    }

    private sealed record Store(string Name, Site Site, int Keys)
    {
        public async Task<double> GetAsync(TimeSpan duration)
        {
            // Before each run, because some virtual machines drop the pages that were idle for a minute.
            await Site.RunAsync("sh", "-c", "find \"$0\" -type f -exec cat {} + >/dev/null 2>&1; sync", Site.Directory);
            LoadOptions load =
                await Site.PrepareLeaderLoadAsync() with { Keys = Keys, Warmup = TimeSpan.FromSeconds(0.3), Duration = duration };
            return (await new Side(Site, load).RunAsync(LoadOperation.Get, Callers)).PerSecond;
        }
    }
}
