using System.Diagnostics;
using System.Globalization;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Benchmarks;

/// <summary>Times the steps of staged releases, see <see cref="Usage"/>.</summary>
/// <param name="sites">One node of each site, the leader site first.</param>
internal sealed class ReleaseBenchmark(GrpcChannel[] sites)
{
    public const string Usage =
        """
        usage: tests/bench/release KEYS [--regatta PATH]
        Stages a table of at least 10,000 keys at four sites in three rings; the leader site has three nodes. Times the start of a
        small and a large release, and an abort and a hotfix until all sites show them. Compares reads with an ordinary table.
        The exit code is 1 if a median misses its gate.
        """;

    private const string Table = "default";
    private const string Draft = "default@draft";
    private const int MaxChangedKeys = 10_000;
    private const int Rounds = 5;

    private static readonly ByteString OldValue = Bytes(new string('o', 128));
    private static readonly ByteString NewValue = Bytes(new string('n', 128));

    private readonly Releases.ReleasesClient _releases = new(sites[0]);

    /// <returns>0: all gates are met; 1: not; 2: wrong arguments.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        if (arguments is not [var text, "--regatta", var program] || !File.Exists(program)
            || !int.TryParse(text, CultureInfo.InvariantCulture, out int keys) || keys < MaxChangedKeys)
        {
            await Console.Error.WriteLineAsync(Usage);
            return 2;
        }

        await using RegattaSite lab = new(Path.GetFullPath(program), Named("lab"));
        LoadOptions load = await lab.PrepareLeaderLoadAsync();
        using (GrpcChannel leader = GrpcChannel.ForAddress($"http://{load.Endpoints[0]}"))
            await PutAsync(new(leader), Table, Enumerable.Range(0, keys), OldValue);
        await using RegattaSite eu = new(lab.Program, Named("eu") with { Nodes = 1, Upstream = lab });
        await using RegattaSite us = new(lab.Program, Named("us") with { Nodes = 1, Upstream = lab });
        await using RegattaSite asia = new(lab.Program, Named("asia") with { Nodes = 1, Upstream = lab });
        RegattaSite[] all = [lab, eu, us, asia];
        await Task.WhenAll(all.Select(static site => site.PrepareLeaderLoadAsync()));
        ReleaseBenchmark run = new([.. all.Select(static site => GrpcChannel.ForAddress($"http://{site.Endpoints[0]}"))]);
        Console.WriteLine($"init until all sites have their rings: {await TimeAsync(run.InitAsync) / 1000:0.0} s");
        load = load with { Keys = MaxChangedKeys };
        bool isFast = await CompareReadsAsync(load, LoadOperation.Get) & await CompareReadsAsync(load, LoadOperation.LinearizableGet);
        return isFast & await run.TimeStepsAsync(keys, changed: 100) & await run.TimeStepsAsync(keys, MaxChangedKeys) ? 0 : 1;
    }

    private static SiteSpec Named(string name) => new() { Options = [$"--site-name={name}"] };

    private static ByteString Bytes(string text) => ByteString.CopyFromUtf8(text);

    private static ByteString Key(int number) => Bytes($"{number:D16}");

    private static DateTime Deadline() => LoadBenchmark.Deadline().AddMinutes(10);

    private static async Task<double> TimeAsync(Func<Task> step)
    {
        long startedAt = Stopwatch.GetTimestamp();
        await step();
        return Stopwatch.GetElapsedTime(startedAt).TotalMilliseconds;
    }

    private static bool Report(string label, List<double> samples, Func<double, bool> meetsGate)
    {
        double median = samples.Order().ElementAt(samples.Count / 2);
        Console.WriteLine($"{label}: median {median:G4}, {samples.Min():G4} to {samples.Max():G4}{(meetsGate(median) ? "" : ", MISSED")}");
        return meetsGate(median);
    }

    /// <summary>The new draft is an ordinary table with the same files as the ring.</summary>
    private static async Task<bool> CompareReadsAsync(LoadOptions load, LoadOperation read)
    {
        await RateAsync(Table, seconds: 5);
        await RateAsync(Draft, seconds: 2);
        List<double> ratios = [];
        while (ratios.Count < 3 * Rounds)
            ratios.Add(await RateAsync(Table, seconds: 0.5) / await RateAsync(Draft, seconds: 0.5));
        return Report($"{read} through the alias / of an ordinary table (gate 0.98)", ratios, static ratio => ratio >= 0.98);

        async Task<double> RateAsync(string table, double seconds)
        {
            LoadOptions options = load with { Table = table, Warmup = TimeSpan.FromSeconds(0.2), Duration = TimeSpan.FromSeconds(seconds) };
            LoadResult result = await LoadBenchmark.MeasureAsync(options, read, callers: 64);
            return result is { Errors: 0, Misses: 0 } ? result.PerSecond : throw new IOException($"reads failed: {result.FirstError}");
        }
    }

    private async Task InitAsync()
    {
        const int Hour = 3_600_000;
        ReleasePlan plan = new() { HotfixKeys = { Bytes("switch") } };
        plan.Rings.Add(new RingPlan { Name = "canary", Sites = { "lab" }, BakeMs = Hour });
        plan.Rings.Add(new RingPlan { Name = "europe", Sites = { "eu" }, BakeMs = Hour });
        plan.Rings.Add(new RingPlan { Name = "world", BakeMs = Hour });
        ReleaseStatus status = await _releases.InitAsync(new() { Table = Table, Plan = plan }, deadline: Deadline());
        while (status.Rings.Sum(static ring => ring.Sites.Count(static site => site.IsCurrent)) < sites.Length)
        {
            await Task.Delay(TimeSpan.FromMilliseconds(200), TimeProvider.System);
            status = await _releases.StatusAsync(new() { Table = Table });
        }
    }

    /// <summary>Writes keys that the load generator reads.</summary>
    private static async Task PutAsync(KV.KVClient kv, string table, IEnumerable<int> keys, ByteString value)
    {
        foreach (RequestOp[] puts in keys.Select(i => new RequestOp { RequestPut = new() { Key = Key(i), Value = value } })
            .Chunk(MaxChangedKeys))
            await kv.TxnAsync(new() { Table = Bytes(table), Success = { puts } }, deadline: Deadline());
    }

    /// <param name="changed">How many keys the release changes, evenly spread over the table.</param>
    private async Task<bool> TimeStepsAsync(int keys, int changed)
    {
        Console.WriteLine($"a release of {changed} keys:");
        await PutAsync(new(sites[0]), Draft, Enumerable.Range(0, changed).Select(i => i * (keys / MaxChangedKeys)), NewValue);
        ReleaseStepRequest step = new() { Table = Table };
        CallOptions callOptions = new(deadline: Deadline());
        (List<double> starts, List<double> hotfixes, List<double> aborts) = ([], [], []);
        for (int round = 0; round < Rounds; round++)
        {
            // Each round repeats the changes that the previous one aborted.
            starts.Add(await TimeAsync(() => _releases.StartAsync(new() { Table = Table, Insist = true }, callOptions).ResponseAsync));
            await _releases.PromoteAsync(step, callOptions);
            await WaitForAllSitesAsync(_releases.PromoteAsync(step, callOptions), Key(0), NewValue);
            // As during a bake, all copies have the release before the next step.
            await Task.Delay(TimeSpan.FromSeconds(1), TimeProvider.System);
            Hotfix fix = new() { Key = Bytes("switch"), Value = Bytes($"{round}") };
            hotfixes.Add(await TimeAsync(
                () =>
                    WaitForAllSitesAsync(_releases.HotfixAsync(new() { Table = Table, Keys = { fix } }, callOptions), fix.Key, fix.Value)));
            aborts.Add(await TimeAsync(() => WaitForAllSitesAsync(_releases.AbortAsync(step, callOptions), Key(0), OldValue)));
        }

        return Report("  start, ms (gate 5000)", starts, static time => time < 5000)
            & Report("  hotfix, until read at all sites, ms (gate 100)", hotfixes, static time => time < 100)
            & Report("  abort in the last ring, until read at all sites, ms (gate 1000)", aborts, static time => time < 1000);
    }

    /// <summary>Waits for a call, and until every site shows a value.</summary>
    private async Task WaitForAllSitesAsync(AsyncUnaryCall<ReleaseStatus> call, ByteString key, ByteString value)
    {
        await call;
        await Task.WhenAll(sites.Select(async site =>
        {
            while ((await new KV.KVClient(site).RangeAsync(new() { Table = Bytes(Table), Key = key })).Kvs.FirstOrDefault()?.Value != value)
                await Task.Delay(TimeSpan.FromMilliseconds(2), TimeProvider.System);
        }));
    }
}
