using Grpc.Core;
using Regatta.Benchmarks.Compare;
using static Regatta.Benchmarks.Compare.CompareOptions;

namespace Regatta.Benchmarks.Large;

/// <summary>The options of <c>large</c>.</summary>
internal sealed record LargeOptions(
    string Regatta = "", string? Baseline = null, string? Etcd = null, string? GoRegatta = null, int? Keys = null, int LoadSeconds = 600,
    string ChartDirectory = "artifacts/bench");

/// <summary>Measures large tables, see <see cref="Usage"/>.</summary>
internal static class LargeBenchmark
{
    public const string Usage =
        """
        usage: tests/bench/large reads|imports|commands [options]
        Every site has one node with the default options. The exit code is 1 if a gate is missed. Needs up to 45 GB in TMPDIR.

          reads               Random gets of 64 callers by table size, with the files in the page cache. Draws sizes.svg.
          imports             The rate of each kind of import, and the bytes that it sends to a follower site. Needs --baseline.
          commands            Runs each long command once, at a leader site with a follower site, while readers check values at both.

          --keys N            The largest table. [100000000; for imports, 1000000]
          --regatta PATH      The build to measure. [the package of the last commit]
          --baseline PATH     For imports: a build that imports one record at a time, such as commit 828d5175.
          --etcd PATH         For reads: adds etcd.
          --go-regatta PATH   For reads: adds Go Regatta.
          --load-seconds S    How long each of these two may load. It also stops when its heap has half of the memory. [600]
          --pictures DIR      [artifacts/bench]
        """;

    private const int LargeKeys = 100_000_000;

    /// <returns>0: all gates are met; 1: one is missed; 2: wrong options, or a server or a command failed.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        try
        {
            LargeOptions options = Parse(arguments.Skip(1));
            Report report = new(hasGates: true);
            await (arguments.FirstOrDefault() switch
            {
                _ when options.Regatta.Length == 0 => throw new FormatException("give --regatta"),
                "reads" => new ReadRates(options, report).RunAsync(options.Keys ?? LargeKeys),
                "imports" when options.Baseline is { } old => ImportRates.RunAsync(options.Regatta, old, options.Keys ?? 1_000_000, report),
                "commands" => CommandTimes.RunAsync(options.Regatta, options.Keys ?? LargeKeys, report),
                _ => throw new FormatException("choose reads, commands, or imports with --baseline"),
            });
            return report.HasMissedGate ? 1 : 0;
        }
        catch (Exception e) when (e is FormatException or IOException or RpcException)
        {
            await Console.Error.WriteLineAsync($"large: {e.Message}{(e is FormatException ? "\n\n" + Usage : "")}");
            return 2;
        }
    }

    private static LargeOptions Parse(IEnumerable<string> arguments) =>
        arguments.Chunk(2).Aggregate(new LargeOptions(), static (options, pair) => pair switch
        {
            ["--keys", var count] => options with { Keys = ParsePositive(count) },
            ["--regatta", var path] => options with { Regatta = ResolveProgram(path) },
            ["--baseline", var path] => options with { Baseline = ResolveProgram(path) },
            ["--load-seconds", var count] => options with { LoadSeconds = ParsePositive(count) },
            ["--etcd", var path] => options with { Etcd = ResolveProgram(path) },
            ["--go-regatta", var path] => options with { GoRegatta = ResolveProgram(path) },
            ["--pictures", var path] => options with { ChartDirectory = path },
            _ => throw new FormatException($"{pair[0]} is not an option of large, or lacks its value"),
        });
}
