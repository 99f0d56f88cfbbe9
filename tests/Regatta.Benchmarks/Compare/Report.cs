namespace Regatta.Benchmarks.Compare;

/// <summary>The bound that a figure should meet.</summary>
/// <param name="IsOfRatio">It applies to our figure divided by the other one; otherwise to our figure.</param>
internal sealed record Gate(double Bound, bool IsUpper, bool IsOfRatio)
{
    public static Gate RatioAtLeast(double bound) => new(bound, IsUpper: false, IsOfRatio: true);

    public static Gate RatioAtMost(double bound) => new(bound, IsUpper: true, IsOfRatio: true);

    public static Gate AtLeast(double bound) => new(bound, IsUpper: false, IsOfRatio: false);

    public static Gate AtMost(double bound) => new(bound, IsUpper: true, IsOfRatio: false);

    public bool IsMet(double ours, double other) => (IsOfRatio ? ours / other : ours) is var figure && IsUpper
        ? figure <= Bound
        : figure >= Bound;

    public override string ToString() => $"{(IsOfRatio ? "ratio " : "")}{(IsUpper ? "<=" : ">=")} {Bound:#,0.##}";
}

/// <summary>Prints figures as the rows of a Markdown table, as soon as they are measured.</summary>
internal sealed class Report(bool hasGates)
{
    public bool HasMissedGate { get; private set; }

    public static void Begin(string ours, string other) =>
        Console.WriteLine($"| | {ours} | {other} | ratio | gate |\n|---|---|---|---|---|");

    public static double Median(IEnumerable<double> figures)
    {
        double[] sorted = [.. figures.Order()];
        return (sorted[(sorted.Length - 1) / 2] + sorted[sorted.Length / 2]) / 2;
    }

    public void Add(string name, double ours, Gate gate) => Add(name, (ours, double.NaN), gate);

    public void Add(string name, (double Ours, double Other) figures, Gate? gate = null)
    {
        (double ours, double other) = figures;
        bool? isMet = hasGates ? gate?.IsMet(ours, other) : null;
        HasMissedGate |= isMet == false;
        string verdict = isMet is { } met ? $"{gate}: {(met ? "met" : "**missed**")}" : "";
        Console.WriteLine($"| {name} | {Text(ours)} | {Text(other)} | {Text(ours / other)} | {verdict} |");
    }

    private static string Text(double figure) =>
        double.IsNaN(figure) ? "" : figure >= 100 ? $"{figure:N0}" : figure >= 10 ? $"{figure:F1}" : $"{figure:F2}";
}
