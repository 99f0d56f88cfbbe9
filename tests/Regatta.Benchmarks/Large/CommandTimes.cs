using System.Diagnostics;
using Regatta.Benchmarks.Compare;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Large;

/// <summary>Runs each long command once with its defaults, checks its result, and prints its time and the nodes' memory and disk.</summary>
internal sealed class CommandTimes(RegattaSite leader, RegattaSite follower, int keys, string work)
{
    private const int MaxStagedKeys = 2_000_000;
    private const string CountCommand = "kv get --all --count-only -o simple --consistency site";

    private readonly Dataset _dataset = new(keys, IsShuffled: true);

    /// <summary>A power of ten, so that the first keys of this number have a prefix of their own.</summary>
    private readonly int _deletedKeys = (int)Math.Pow(10, Math.Floor(Math.Log10(keys)) - 1);
    private CheckingReader[] _readers = [];
    private int _failures;

    public static async Task RunAsync(string program, int keys, Report report)
    {
        TimeSpan timeout = TimeSpan.FromMinutes(30);
        await using RegattaSite leader = new(program, new(Nodes: 1) { Options = ["--site-name=eu"] }) { StartTimeout = timeout };
        await leader.PrepareLeaderLoadAsync();
        await using RegattaSite follower =
            new(program, new(Nodes: 1, Upstream: leader) { Options = ["--site-name=us"] }) { StartTimeout = timeout };
        await follower.PrepareLeaderLoadAsync();
        DirectoryInfo work = Directory.CreateTempSubdirectory("regatta-bench-");
        try
        {
            await new CommandTimes(leader, follower, keys, work.FullName).RunAsync(report);
        }
        finally
        {
            work.Delete(recursive: true);
        }
    }

    private async Task RunAsync(Report report)
    {
        Console.WriteLine($"| {keys:N0} keys | seconds | slowest get, ms | peak memory, MiB | peak disk, GiB |\n|---|---|---|---|---|");
        await StepAsync("`import --replace`, random order", () => _dataset.PipeAsync(leader, "import - --replace --yes"));
        await StepAsync("until the follower site serves it", () => follower.CatchUpAsync(leader));
        await RestartToScrubAsync();
        Task<TimeSpan> scrub = TimeAsync(WaitForScrubAsync);

        await using CheckingReader leaderReader = new(leader, _dataset, _deletedKeys), followerReader =
            new(follower, _dataset, _deletedKeys);
        _readers = [leaderReader, followerReader];
        await ReadAllAsync();
        await ChangeAsync();
        // A scrub skips the files that a purge or a restore has replaced.
        Console.WriteLine($"| a scrub, beside the steps since the import | {(await scrub).TotalSeconds:F0} | | | |");
        await RewriteAsync();

        Console.WriteLine();
        Report.PrintHeader($"{leaderReader.ReadCount + followerReader.ReadCount:N0} gets", "");
        report.Add("gets with a wrong value", leaderReader.MismatchCount + followerReader.MismatchCount, Gate.AtMost(0));
        report.Add("gets that failed", leaderReader.FailureCount + followerReader.FailureCount, Gate.AtMost(0));
        report.Add("steps that failed", _failures, Gate.AtMost(0));
    }

    private async Task ReadAllAsync()
    {
        if (keys > MaxStagedKeys)
        {
            await File.WriteAllTextAsync($"{work}/plan.yaml", "rings: [{ name: canary, sites: [us] }, { name: world }]");
            await StepAsync("`release init` is refused", () => ShellAsync(
                leader, $"release init default --plan {work}/plan.yaml", $"2>{work}/refusal; grep 'too large' {work}/refusal"));
        }

        await StepAsync("`table hash`", () => ShellAsync(leader, "table hash default"));
        await StepAsync("a count", () => ShellAsync(leader, CountCommand, $"| grep -x {keys}"));
        await StepAsync("a second count", () => ShellAsync(leader, CountCommand, $"| grep -x {keys}"));
        await StepAsync("`export`", () => ShellAsync(leader, "export", $"| wc -l | grep -x {keys}"));
        await StepAsync("`diff` of the two sites", () => ShellAsync(leader, $"diff --to-endpoints {follower.Endpoints[0]}"));
        await StepAsync("`backup create`", () => ShellAsync(leader, $"backup create {work}/backup"));
        await StepAsync("`backup verify`", () => ShellAsync(leader, $"backup verify {work}/backup"));
    }

    private async Task ChangeAsync()
    {
        string prefix = Dataset.Key(_deletedKeys - 1).ToStringUtf8().TrimEnd('9');
        await StepAsync($"`kv del --prefix`, {_deletedKeys:N0} keys", () => ShellAsync(leader, $"kv del --prefix {prefix} --yes"));
        await StepAsync("until the follower site has that", () => follower.CatchUpAsync(leader));
        await StepAsync("`site promote`", () => ShellAsync(follower, "site promote"));
        await StepAsync("a write at the old leader site", () => ShellAsync(leader, "kv put promoted yes"));
        await StepAsync("a count at the new leader site", () => ShellAsync(follower, CountCommand, $"| grep -x {keys - _deletedKeys + 1}"));
    }

    /// <summary>Runs after the promotion, so the sites have swapped roles.</summary>
    private async Task RewriteAsync()
    {
        long revision = await follower.RevisionAsync();
        await StepAsync("`table purge`", () => ShellAsync(follower, $"table purge default --through {revision} --yes"));
        await StepAsync("`backup restore --replace`", () => ShellAsync(follower, $"backup restore {work}/backup --replace --yes"));
        await StepAsync("until the follower site serves it", () => leader.CatchUpAsync(follower));
        await StepAsync("`node add`, until the node serves the table", async () =>
        {
            await leader.AddNodeAsync();
            await leader.CatchUpAsync(follower);
        });
        await StepAsync("a count of the restored table", () => ShellAsync(leader, CountCommand, $"| grep -x {keys}"));
    }

    /// <summary>A node that does not know when it last scrubbed begins at its start.</summary>
    private async Task RestartToScrubAsync()
    {
        File.Delete($"{leader.DataDirectories.First()}/scrub.json");
        await leader.RestartAsync(node: 0);
        await leader.RevisionAsync();
    }

    private async Task WaitForScrubAsync()
    {
        while (!leader.Log.Any(static line => line.Contains("Scrub finished", StringComparison.Ordinal)))
            await Task.Delay(TimeSpan.FromSeconds(1), TimeProvider.System);
    }

    /// <summary>Prints a row. A step that fails does not end the run, because loading the table again takes long.</summary>
    private async Task StepAsync(string name, Func<Task> step)
    {
        Task<TimeSpan> running = TimeAsync(step);
        (double memory, int disk) = (0, 0);
        try
        {
            do
            {
                Task pause = running.WaitAsync(TimeSpan.FromSeconds(2), TimeProvider.System);
                await pause.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                memory = Math.Max(memory, leader.Pids.Concat(follower.Pids).Max(static pid => ProcessStatus.MiB(pid, "VmRSS")));
                disk = Math.Max(disk, Math.Max(await leader.DiskMiBAsync(), await follower.DiskMiBAsync()));
            }
            while (!running.IsCompleted);
            double? slowest = _readers.Max(static reader => (double?)reader.TakeSlowest().TotalMilliseconds);
            Console.WriteLine($"| {name} | {(await running).TotalSeconds:F1} | {slowest:N0} | {memory:N0} | {disk / 1024.0:F1} |");
        }
        catch (IOException e)
        {
            _failures++;
            await ((Task)running).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            await Console.Error.WriteLineAsync($"{leader.LogTail}\n{follower.LogTail}");
            Console.WriteLine($"| {name} | **failed**: {e.Message} | | | |");
        }
    }

    /// <param name="check">Shell code that follows the command, and fails if its output is wrong.</param>
    private static Task<string> ShellAsync(RegattaSite site, string line, string check = ">&2") =>
        Site.RunAsync(["bash", "-o", "pipefail", "-c", $"\"$@\" {check}", "bash", .. site.Command(line)]);

    private static async Task<TimeSpan> TimeAsync(Func<Task> step)
    {
        long startedAt = Stopwatch.GetTimestamp();
        await step();
        return Stopwatch.GetElapsedTime(startedAt);
    }
}
