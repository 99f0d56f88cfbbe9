using System.Collections.Immutable;
using System.Globalization;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Compare;

/// <summary>The options of <c>compare</c>.</summary>
internal sealed record CompareOptions
{
    public const string Usage =
        """
        usage: tests/bench/compare (--etcd PATH | --baseline PATH) [options]
        Starts Regatta and a peer on this machine, gives them the same loads in turn, and prints the medians.
        The exit code is 1 if a gate is missed. Nothing else should run on the machine.

          --etcd PATH         The peer: etcd 3.6 or newer, with etcdctl in the same directory.
          --baseline PATH     Instead, another build of regatta: shows what a change has done. There are no gates then.
          --regatta PATH      The build to measure. [the package of the last commit]
          --go-regatta PATH   Go Regatta, for the part of that name.
          --nats PATH         nats-server: adds its key-value store with a mirror to the part quiet.
          --secure            TLS on all ports and access rules, on both sides. For puts, gets, tables, latency and quiet; not for NATS.
          --only PART,...     puts, gets, tables, watches, locks, leases, crowds, restart, latency, idle, large, quiet, go-regatta. [all]
          --pairs N           Runs of each load on each side. [5]
          --seconds S         Duration of a run. [5]
          --warmup S          Load before the first run. A build that is not native needs 10 for its JIT. [2]
          --rest S            Pause after the puts of a quiet day. The pause after a start and the idling take half of it. [60]
          --pictures DIR      Where to draw latency.svg and tables.svg. [artifacts/bench]
        """;

    public string Regatta { get; private init; } = "";
    public string? Etcd { get; private init; }
    public string? Baseline { get; private init; }
    public string? GoRegatta { get; private init; }
    public string? Nats { get; private init; }
    public bool IsSecure { get; private init; }
    public ImmutableArray<string> Parts { get; private init; } = [];
    public int Pairs { get; private init; } = 5;
    public TimeSpan Duration { get; private init; } = TimeSpan.FromSeconds(5);
    public TimeSpan Warmup { get; private init; } = TimeSpan.FromSeconds(2);
    public TimeSpan RestDuration { get; private init; } = TimeSpan.FromSeconds(60);
    public string ChartDirectory { get; private init; } = "artifacts/bench";

    /// <exception cref="FormatException">An option is unknown or has a wrong value; the message says which.</exception>
    public static CompareOptions Parse(string[] arguments)
    {
        CompareOptions parsed = new() { IsSecure = arguments.Contains("--secure") };
        parsed = arguments.Where(static argument => argument != "--secure").Chunk(2).Aggregate(parsed, static (options, pair) => pair switch
        {
            ["--regatta", var path] => options with { Regatta = ResolveProgram(path) },
            ["--etcd", var path] => options with { Etcd = ResolveProgram(path) },
            ["--baseline", var path] => options with { Baseline = ResolveProgram(path) },
            ["--go-regatta", var path] => options with { GoRegatta = ResolveProgram(path) },
            ["--nats", _] when options.IsSecure => throw new FormatException("--nats cannot be combined with --secure"),
            ["--nats", var path] => options with { Nats = ResolveProgram(path) },
            ["--only", var parts] => options with { Parts = [.. parts.Split(',')] },
            ["--pairs", var count] => options with { Pairs = ParsePositive(count) },
            ["--seconds", var count] => options with { Duration = TimeSpan.FromSeconds(ParsePositive(count)) },
            ["--warmup", var count] => options with { Warmup = TimeSpan.FromSeconds(ParsePositive(count)) },
            ["--rest", var count] => options with { RestDuration = TimeSpan.FromSeconds(ParsePositive(count)) },
            ["--pictures", var path] => options with { ChartDirectory = path },
            _ => throw new FormatException($"{pair[0]} is not an option of compare, or lacks its value"),
        });
        return parsed.Regatta.Length > 0 && (parsed.Etcd is null) != (parsed.Baseline is null)
            ? parsed
            : throw new FormatException("give --regatta, and either --etcd or --baseline");
    }

    public Site StartPeer(SiteSpec spec) => Etcd is null ? new RegattaSite(Baseline!, spec) : new EtcdSite(Etcd, spec.Nodes, spec.Tls);

    public static string ResolveProgram(string path) =>
        File.Exists(path) ? Path.GetFullPath(path) : throw new FormatException($"there is no program {path}");

    public static int ParsePositive(string text) => int.TryParse(text, CultureInfo.InvariantCulture, out int number) && number > 0
        ? number
        : throw new FormatException($"'{text}' is not a positive number");
}
