using System.Diagnostics;
using Regatta.Benchmarks.Compare;
using Regatta.Benchmarks.Fleet;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Large;

/// <summary>Measures each kind of import from a file, until a follower site serves the result.</summary>
internal static class ImportRates
{
    public static async Task RunAsync(string program, string baseline, int keys, Report report)
    {
        Dataset sorted = new(keys), shuffled = new(keys, IsShuffled: true);
        Cost old = (await MeasureAsync(baseline, (shuffled, "")))[0];
        Cost[] costs = await MeasureAsync(
            program, (shuffled, ""), (shuffled with { IsUpdated = true }, "--prune --yes"), (sorted, "--replace --yes"));
        (Cost plain, Cost prune, Cost replace) = (costs[0], costs[1], costs[2]);
        Report.PrintHeader($"{keys:N0} records", "against");
        report.Add("`import`, records a second, against the baseline", (plain.Rate, old.Rate), Gate.RatioAtLeast(4));
        report.Add("`import --replace`, sorted", (replace.Rate, old.Rate), Gate.RatioAtLeast(15));
        report.Add("`import --prune`, 1 % changed", (prune.Rate, old.Rate));
        report.Add("`import`, kB between the sites", (plain.Kilobytes, old.Kilobytes), Gate.RatioAtMost(0.4));
        report.Add("`import --replace`, kB", (replace.Kilobytes, old.Kilobytes), Gate.RatioAtMost(0.4));
        report.Add("`import --prune`, kB, against `import`", (prune.Kilobytes, plain.Kilobytes), Gate.RatioAtMost(0.03));
    }

    private static async Task<Cost[]> MeasureAsync(string program, params (Dataset Records, string Options)[] imports)
    {
        await using RegattaSite leader = new(program, new(Nodes: 1));
        await leader.PrepareLeaderLoadAsync();
        await using RegattaSite follower = new(program, new(Nodes: 1, Upstream: leader));
        await follower.PrepareLeaderLoadAsync();
        string file = Path.Combine(leader.Directory, "records.jsonl");
        List<Cost> costs = [];
        foreach ((Dataset records, string options) in imports)
        {
            records.WriteTo(File.Create(file));
            SiteTraffic before = await SiteTraffic.ReadAsync(leader);
            long startedAt = Stopwatch.GetTimestamp();
            await Site.RunAsync([.. leader.Command($"import {options}"), file]);
            await follower.CatchUpAsync(leader);
            double rate = records.Keys / Stopwatch.GetElapsedTime(startedAt).TotalSeconds;
            costs.Add(new(rate, (await SiteTraffic.ReadAsync(leader)).BytesSince(before) / 1e3));
        }

        return [.. costs];
    }

    private sealed record Cost(double Rate, double Kilobytes);
}
