using System.Diagnostics;
using System.Globalization;
using Regatta.Benchmarks.Compare;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Client;

namespace Regatta.Benchmarks.Edge;

/// <summary>Checks that a follower node fits into a small container, see <see cref="Usage"/>.</summary>
internal sealed class EdgeRun(RegattaClient writer, RegattaSite follower, EdgeRange[] ranges) : IDisposable
{
    public const string Usage =
        """
        usage: tests/bench/edge [MINUTES [MIB]] [--regatta PATH]
        Fills 20 tables of a leader site with MIB (1024) of random 1 KiB values. A new follower node fetches them. For MINUTES (30) it
        then serves 1,000 watches on 50 connections and 20 random gets a second, while the leader site takes 5 puts a second.
        Its only setting is the heap limit that .NET derives in a container of 192 MiB. The exit code is 1 if its resident memory
        ever exceeds 192 MiB, or if a key or an event is missing.
        """;

    private const int TableCount = 20;
    private const int WatchCount = 1000;
    private const int ConnectionCount = 50;
    private const int GetsPerPut = 4;
    private const int LimitMiB = 192;

    private static readonly TimeSpan PutInterval = TimeSpan.FromMilliseconds(200);
    private static readonly string[] MemoryFields = ["RssAnon", "RssFile", "VmHWM"];

    private readonly RegattaClient[] _readers = [.. Enumerable.Range(0, ConnectionCount).Select(_ => Connect(follower))];
    private readonly long _startedAt = Stopwatch.GetTimestamp();

    /// <returns>0: all gates are met; 1: not, or a call has failed; 2: wrong arguments.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        if (arguments is not [var time, .. { Length: <= 1 } size, "--regatta", var program] || !File.Exists(program)
            || !double.TryParse(time, CultureInfo.InvariantCulture, out double minutes) || minutes <= 0
            || !int.TryParse(size.FirstOrDefault("1024"), CultureInfo.InvariantCulture, out int mebibytes) || mebibytes < 1)
        {
            await Console.Error.WriteLineAsync(Usage);
            return 2;
        }

        try
        {
            await using RegattaSite leader = new(Path.GetFullPath(program), new(Nodes: 1));
            await leader.PrepareSpreadLoadAsync(TableCount);
            using RegattaClient writer = Connect(leader);
            EdgeRange[] ranges = await FillAsync(writer, mebibytes);
            await using RegattaSite follower = new(leader.Program, new SiteSpec(Nodes: 1, Upstream: leader).InContainer(LimitMiB))
            {
                StartTimeout = TimeSpan.FromMinutes(10),
            };
            using EdgeRun run = new(writer, follower, ranges);
            try
            {
                return await run.RunAsync(TimeSpan.FromMinutes(minutes)) ? 0 : 1;
            }
            catch (RegattaException e)
            {
                throw new IOException($"{e.Message}\n{follower.LogTail}", e);
            }
        }
        catch (Exception e) when (e is IOException or RegattaException)
        {
            await Console.Error.WriteLineAsync($"edge: {e.Message}");
            return 1;
        }
    }

    public void Dispose() => Array.ForEach(_readers, static reader => reader.Dispose());

    private static RegattaClient Connect(Site site) =>
        new(ClientOptions.Of($"{site.Endpoints[0]}") with { Timeout = TimeSpan.FromMinutes(1) });

    private static async Task<EdgeRange[]> FillAsync(RegattaClient writer, int mebibytes)
    {
        int keys = (int)Math.Ceiling(mebibytes * 1024.0 / WatchCount);
        Console.WriteLine($"Writing {keys * WatchCount:N0} keys at the leader site");
        EdgeRange[] ranges =
            [.. Enumerable.Range(0, WatchCount).Select(i => new EdgeRange(RegattaSite.TableName(i % TableCount), $"{i:D3}/", keys))];
        await Parallel.ForEachAsync(
            ranges.OrderBy(static range => range.Table), async (range, token) => await range.FillAsync(writer, token));
        return ranges;
    }

    private async Task<bool> RunAsync(TimeSpan duration)
    {
        Dictionary<string, long> revisions = ranges.GroupBy(static range => range.Table)
            .ToDictionary(static table => table.Key, static table => table.Max(static range => range.FillRevision));
        await PrintMemoryDuringAsync("fetch", FetchAsync(revisions), TimeSpan.FromSeconds(5));
        using CancellationTokenSource stop = new();
        Task[] watches =
            [.. ranges.Select((range, i) => range.WatchAsync(_readers[i % ConnectionCount], revisions[range.Table] + 1, stop.Token))];
        await PrintMemoryDuringAsync("steady", SteadyAsync(duration, Task.WhenAny(watches).Unwrap()), TimeSpan.FromMinutes(1));
        long missing = 0;
        foreach (EdgeRange range in ranges)
            missing += await range.CountMissingAsync(_readers[0]);
        await stop.CancelAsync();
        await Task.WhenAll(watches).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);

        Report report = new(hasGates: true);
        Report.PrintHeader("follower node", "");
        report.Add("highest resident memory, MiB", ProcessStatus.MiB(follower.Pids[0], "VmHWM"), Gate.AtMost(LimitMiB));
        report.Add("missing keys", missing, Gate.AtMost(0));
        report.Add("watches with missing or wrong events", ranges.Count(static range => !range.HasAllEvents), Gate.AtMost(0));
        return !report.HasMissedGate;
    }

    private async Task FetchAsync(Dictionary<string, long> revisions)
    {
        foreach ((string table, long revision) in revisions)
            await follower.WaitForRevisionAsync(table, revision);
    }

    /// <param name="watches">Completes only if a watch fails.</param>
    private async Task SteadyAsync(TimeSpan duration, Task watches)
    {
        using PeriodicTimer timer = new(PutInterval);
        for (int put = 0; put < duration / PutInterval && await timer.WaitForNextTickAsync(); put++)
        {
            if (watches.IsCompleted)
                await watches;
            await ranges[put % WatchCount].PutAsync(writer);
            foreach (EdgeRange range in Random.Shared.GetItems(ranges, GetsPerPut))
                await range.GetAsync(_readers[put % ConnectionCount]);
        }

        // The last events get ten seconds to arrive.
        for (int tick = 0; tick < 50 && !ranges.All(static range => range.HasAllEvents); tick++)
            await timer.WaitForNextTickAsync();
    }

    private async Task PrintMemoryDuringAsync(string phase, Task work, TimeSpan interval)
    {
        while (!work.IsCompletedSuccessfully)
        {
            await work.WaitAsync(interval, TimeProvider.System).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (work.IsCompleted)
                await work;
            IEnumerable<string> figures = MemoryFields.Select(field => $"{field} {ProcessStatus.MiB(follower.Pids[0], field):F0} MiB");
            Console.WriteLine($"{Stopwatch.GetElapsedTime(_startedAt).TotalSeconds,5:F0} s, {phase}: {string.Join(", ", figures)}");
            if (follower.Log.FirstOrDefault(static line => line.Contains(" crit: ", StringComparison.Ordinal)) is { } failure)
                throw new IOException($"the follower node has failed: {failure}");
        }
    }
}
