using System.Collections.Immutable;
using static Regatta.Benchmarks.Compare.Report;

namespace Regatta.Benchmarks.Sweep;

/// <summary>Prints each measured row as a line of a Markdown table. An advantage is a peer's cost divided by Regatta's.</summary>
/// <param name="stores">Regatta, and then its peers.</param>
internal sealed class SweepReport(ImmutableArray<string> stores)
{
    // In the mean, so that one large lead cannot hide the other rows.
    private const double MaxAdvantage = 4;

    private readonly List<(SweepRow Row, ImmutableArray<Turn> Medians)> _rows = [];

    public bool HasFailedRow { get; private set; }

    public void PrintHeader()
    {
        string[] figures =
        [
            stores[0], .. stores.Skip(1).SelectMany(static peer => new[] { peer, "advantage" }),
            .. stores.Select(static store => $"{store}, calls/s"), .. stores.Select(static store => $"{store}, p99 ms"),
        ];
        PrintLine(["row", "unit", .. figures]);
        Console.WriteLine($"|---|---|{string.Concat(figures.Select(static _ => "--:|"))}");
    }

    /// <param name="medians">By store.</param>
    public void Add(SweepRow row, ImmutableArray<Turn> medians)
    {
        _rows.Add((row, medians));
        double ours = medians[0].Cost;
        double[] figures =
        [
            ours, .. medians.Skip(1).SelectMany(peer => new[] { peer.Cost, peer.Cost / ours }),
            .. medians.Select(static median => median.CallsPerSecond), .. medians.Select(static median => median.P99),
        ];
        PrintLine([row.Name, row.Meter.Unit, .. figures.Select(Format)]);
    }

    public void AddFailure(SweepRow row, string store)
    {
        HasFailedRow = true;
        PrintLine([row.Name, $"**failed** at {store}"]);
    }

    /// <summary>Prints nothing after a failure, because a mean without that row would mislead.</summary>
    public void PrintSummary()
    {
        for (int peer = 1; peer < stores.Length && !HasFailedRow; peer++)
        {
            (SweepRow Row, double Advantage)[] rows = [.. _rows.Select(row => (row.Row, row.Medians[peer].Cost / row.Medians[0].Cost))];
            (SweepRow worst, double lowest) = rows.MinBy(static row => row.Advantage);
            Console.WriteLine(
                $"\nAdvantage over {stores[peer]}: below 1 in {rows.Count(static row => row.Advantage < 1)} of {rows.Length} rows. "
                    + $"The lowest is {Format(lowest)}, in \"{worst.Name}\".");
            double[] capped = [.. rows.Where(static row => row.Row.IsInMean).Select(static row => Math.Min(row.Advantage, MaxAdvantage))];
            if (capped.Length > 0)
                Console.WriteLine($"Geometric mean of {capped.Length}, each at most {MaxAdvantage}: {Format(GeometricMean(capped))}");
        }
    }

    private static double GeometricMean(double[] values) => Math.Exp(values.Average(static value => Math.Log(value)));

    private static void PrintLine(string[] cells) => Console.WriteLine($"| {string.Join(" | ", cells)} |");
}
