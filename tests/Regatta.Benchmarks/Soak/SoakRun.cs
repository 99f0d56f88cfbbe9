using System.Diagnostics;
using System.Globalization;
using Regatta.Benchmarks.Compare;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Client;

namespace Regatta.Benchmarks.Soak;

/// <summary>Checks that nothing grows under a steady load, see <see cref="Usage"/>.</summary>
/// <param name="backups">The directory with a manifest for each backup.</param>
internal sealed class SoakRun(RegattaSite leader, RegattaSite follower, string backups)
{
    public const string Usage =
        """
        usage: tests/bench/soak MINUTES [--regatta PATH]
        Runs puts, gets, watches, locks, leases and backups on 100 tables of a leader site (three nodes) and a follower site (one).
        Prints a line a minute, and compares the medians of the last two quarters of the time. 120 minutes are enough for the
        changelogs, logs and backups to be at their limits by then. The exit code is 1 if a figure has grown or a call has failed.
        """;

    private const int TableCount = 100;
    private const double MiB = 1 << 20;

    /// <summary>With the default limits, this load would fill changelogs, logs and caches for days.</summary>
    private static readonly string[] Limits =
    [
        "--changelog.max-count=200", "--raft.retained-log-bytes=16384", "--log.write-buffer-bytes=1048576",
        "--log.block-cache-bytes=1048576", "--storage.block-cache-size=8388608",
    ];

    private readonly SoakTable[] _tables = [.. Enumerable.Range(0, TableCount).Select(static i => new SoakTable(RegattaSite.TableName(i)))];

    /// <returns>0: all figures are level; 1: not; 2: wrong arguments.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        if (arguments is not [var text, "--regatta", var program] || !File.Exists(program)
            || !int.TryParse(text, CultureInfo.InvariantCulture, out int minutes) || minutes < 4)
        {
            await Console.Error.WriteLineAsync(Usage);
            return 2;
        }

        string[] backups = ["--backup.storage=backups", "--backup.interval=5m", "--backup.keep=3"];
        await using RegattaSite leader = new(Path.GetFullPath(program), new() { Options = [.. Limits, .. backups] });
        await leader.PrepareSpreadLoadAsync(TableCount);
        await using RegattaSite follower = new(leader.Program, new(Nodes: 1, Upstream: leader) { Options = [.. Limits] });
        await follower.PrepareSpreadLoadAsync(TableCount);
        return await new SoakRun(leader, follower, Path.Combine(leader.Directory, "backups", "backups")).RunAsync(minutes) ? 0 : 1;
    }

    private async Task<bool> RunAsync(int minutes)
    {
        (string Name, double MaxGrowth, Func<double> Measure)[] metrics =
        [
            ("resident memory, MiB", 1.05, () => (leader.Usage.MemoryBytes + follower.Usage.MemoryBytes) / MiB),
            ("open files", 1.1, () => CountProcEntries("fd")),
            ("threads", 1.1, () => CountProcEntries("task")),
            ("files of the nodes", 1.1, () => FileSizes().Count()),
            ("their MiB", 1.1, () => FileSizes().Sum() / MiB),
            // Their files stay for a day after they are deleted, so only the backups themselves can be level.
            ("backups", 1, () => Directory.Exists(backups) ? Directory.GetFiles(backups).Length : 0),
            ("p99 of puts, ms", 1.25, () => P99(static table => table.Puts)),
            ("p99 of gets, ms", 1.25, () => P99(static table => table.Gets)),
        ];
        Console.WriteLine($"minute; {string.Join("; ", metrics.Select(static metric => metric.Name))}");
        List<double[]> samples = [];
        int failures = 0;
        for (long startedAt = Stopwatch.GetTimestamp(); Stopwatch.GetElapsedTime(startedAt).TotalMinutes < minutes;)
        {
            failures += await RoundAsync();
            samples.Add([.. metrics.Select(static metric => metric.Measure())]);
            Console.WriteLine($"{samples.Count,4}{string.Concat(samples[^1].Select(static value => $"{value,10:0.#}"))}");
        }

        Report report = new(hasGates: true);
        Report.PrintHeader("last quarter", "the one before");
        int quarter = samples.Count / 4;
        for (int i = 0; i < metrics.Length; i++)
        {
            double[] half = [.. samples.TakeLast(2 * quarter).Select(sample => sample[i])];
            (double, double) medians = (Report.Median(half[quarter..]), Report.Median(half[..quarter]));
            report.Add(metrics[i].Name, medians, Gate.RatioAtMost(metrics[i].MaxGrowth));
        }

        report.Add("failures in the whole time", failures, Gate.AtMost(0));
        return !report.HasMissedGate;
    }

    /// <summary>About a minute, with new connections, watches and leases.</summary>
    /// <returns>The number of tables whose clients have failed.</returns>
    private async Task<int> RoundAsync()
    {
        using RegattaClient writer = Connect(leader), reader = Connect(follower);
        using CancellationTokenSource timeout = new(TimeSpan.FromMinutes(2));
        Task[] clients = [.. _tables.Select(table => table.RunAsync(writer, reader, timeout.Token))];
        await Task.WhenAll(clients).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Task[] failed = [.. clients.Where(static client => !client.IsCompletedSuccessfully)];
        foreach (string reason in failed.Select(static client => client.Exception?.InnerException?.Message ?? "timed out").Distinct())
            await Console.Error.WriteLineAsync($"soak: {reason}");
        return failed.Length;
    }

    private static RegattaClient Connect(Site site) => new(ClientOptions.Of(string.Join(',', site.Endpoints)));

    private int CountProcEntries(string entries) =>
        leader.Pids.Concat(follower.Pids).Sum(pid => Directory.GetFileSystemEntries($"/proc/{pid}/{entries}").Length);

    private IEnumerable<long> FileSizes() => leader.DataDirectories.Concat(follower.DataDirectories)
        .SelectMany(static directory => new DirectoryInfo(directory).EnumerateFiles("*", SearchOption.AllDirectories))
        .Where(static file => file.Exists).Select(static file => file.Length);

    private double P99(Func<SoakTable, LatencyHistogram> latencies)
    {
        LatencyHistogram all = new();
        foreach (SoakTable table in _tables)
            all.Add(latencies(table));
        return all.PercentileMs(0.99);
    }
}
