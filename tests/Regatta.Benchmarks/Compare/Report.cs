namespace Regatta.Benchmarks.Compare;

/// <summary>The bound that a figure should meet.</summary>
/// <param name="IsRatio">It applies to our figure divided by the other one; otherwise to our figure.</param>
internal sealed record Gate(double Bound, bool IsUpper, bool IsRatio)
{
    public static Gate RatioAtLeast(double bound) => new(bound, IsUpper: false, IsRatio: true);

    public static Gate RatioAtMost(double bound) => new(bound, IsUpper: true, IsRatio: true);

    public static Gate AtLeast(double bound) => new(bound, IsUpper: false, IsRatio: false);

    public static Gate AtMost(double bound) => new(bound, IsUpper: true, IsRatio: false);

    public bool IsMet(double ours, double other) => (IsRatio ? ours / other : ours) is var value && IsUpper
        ? value <= Bound
        : value >= Bound;

    public override string ToString() => $"{(IsRatio ? "ratio " : "")}{(IsUpper ? "<=" : ">=")} {Bound:#,0.##}";
}

/// <summary>Prints figures as the rows of a Markdown table, as soon as they are measured.</summary>
internal sealed class Report(bool hasGates)
{
    public bool HasMissedGate { get; private set; }

    public static void PrintHeader(string ours, string other) =>
        Console.WriteLine($"| | {ours} | {other} | ratio | gate |\n|---|---|---|---|---|");

    public static double Median(IEnumerable<double> values)
    {
        double[] sorted = [.. values.Order()];
        return (sorted[(sorted.Length - 1) / 2] + sorted[sorted.Length / 2]) / 2;
    }

    public void Add(string name, double ours, Gate gate) => Add(name, (ours, double.NaN), gate);

    public void Add(string name, (double Ours, double Other) values, Gate? gate = null)
    {
        (double ours, double other) = values;
        bool? isMet = hasGates ? gate?.IsMet(ours, other) : null;
        HasMissedGate |= isMet == false;
        string verdict = isMet is { } met ? $"{gate}: {(met ? "met" : "**missed**")}" : "";
        Console.WriteLine($"| {name} | {Format(ours)} | {Format(other)} | {Format(ours / other)} | {verdict} |");
    }

    public static string Format(double value) =>
        double.IsNaN(value) ? "" : value >= 100 ? $"{value:N0}" : value >= 10 ? $"{value:F1}" : $"{value:F2}";
}
