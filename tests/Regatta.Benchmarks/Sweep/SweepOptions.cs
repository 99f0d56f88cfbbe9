using System.Collections.Immutable;
using System.Text.RegularExpressions;
using static Regatta.Benchmarks.Compare.CompareOptions;

namespace Regatta.Benchmarks.Sweep;

/// <summary>The options of <c>sweep</c>.</summary>
internal sealed record SweepOptions
{
    public const string Usage =
        """
        usage: tests/bench/sweep [--etcd PATH] [--baseline PATH] [options]
        Gives many kinds of call to Regatta and its peers in turn, and prints the median cost of each. An advantage above 1 means that
        Regatta needs less than the peer. The exit code is 1 if a row fails. Nothing else should run on the machine.

          --etcd PATH         A peer: etcd 3.6 or newer.
          --baseline PATH     A peer: another build of regatta, compiled in the same way.
          --regatta PATH      The build to measure. [the package of the last commit]
          --only REGEX        The rows whose names match, such as '^put|1 MB'. [all]
          --rounds N          Turns of each store in each row. [3]
          --seconds S         Duration of a turn. [1]
          --warmup S          Calls before the first turn of a row; can be 0. A build that is not native needs 10 for its JIT. [1]
        """;

    public string Regatta { get; private init; } = "";
    public string? Etcd { get; private init; }
    public string? Baseline { get; private init; }
    public ImmutableArray<SweepRow> Rows { get; private init; } = SweepRows.All;
    public int Rounds { get; private init; } = 3;
    public TimeSpan Duration { get; private init; } = TimeSpan.FromSeconds(1);
    public TimeSpan Warmup { get; private init; } = TimeSpan.FromSeconds(1);

    /// <exception cref="FormatException">An option is unknown or has a wrong value; the message says which.</exception>
    public static SweepOptions Parse(string[] arguments)
    {
        SweepOptions parsed = arguments.Chunk(2).Aggregate(new SweepOptions(), static (options, pair) => pair switch
        {
            ["--etcd", var path] => options with { Etcd = ResolveProgram(path) },
            ["--baseline", var path] => options with { Baseline = ResolveProgram(path) },
            ["--regatta", var path] => options with { Regatta = ResolveProgram(path) },
            ["--only", var pattern] => options with { Rows = SelectRows(pattern) },
            ["--rounds", var count] => options with { Rounds = ParsePositive(count) },
            ["--seconds", var count] => options with { Duration = TimeSpan.FromSeconds(ParsePositive(count)) },
            ["--warmup", var count] => options with { Warmup = TimeSpan.FromSeconds(count == "0" ? 0 : ParsePositive(count)) },
            _ => throw new FormatException($"{pair[0]} is not an option of sweep, or lacks its value"),
        });
        return parsed.Regatta.Length > 0 ? parsed : throw new FormatException("give --regatta");
    }

    private static ImmutableArray<SweepRow> SelectRows(string pattern)
    {
        try
        {
            ImmutableArray<SweepRow> rows = [.. SweepRows.All.Where(row => Regex.IsMatch(row.Name, pattern))];
            return rows.IsEmpty ? throw new FormatException($"no row matches '{pattern}'") : rows;
        }
        catch (RegexParseException e)
        {
            throw new FormatException($"--only: {e.Message}", e);
        }
    }
}
