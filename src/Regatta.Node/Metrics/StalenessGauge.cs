using System.Diagnostics.Metrics;
using System.Globalization;
using Regatta.Server.Catalogue;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Node.Metrics;

/// <summary>An upper bound on the staleness of each table. Read replies report the same bound in a trailer. Thread-safe.</summary>
internal sealed class StalenessGauge(ServedTables served, ReadFreshnessGate freshness)
{
    public const string Name = "regatta_staleness_seconds";

    public const string Description =
        "Upper bound on the table's staleness on this node. Writes acknowledged longer ago than this are visible. +Inf if "
        + "unknown since startup.";

    private const int MaxListedTables = 10;

    /// <summary>Empty if the leader site runs Go Regatta, which provides no way to measure staleness.</summary>
    public IEnumerable<Measurement<double>> Measure()
    {
        if (!freshness.IsStalenessMeasurable)
            return [];
        return served.Snapshot.Tables.Select(
            table => new Measurement<double>(StalenessSeconds(table), new KeyValuePair<string, object?>("table", table.Name)));
    }

    /// <summary>Returns this gauge's values for the most stale tables, in Prometheus text format.</summary>
    public string FormatStalest() =>
        string.Concat(Measure().OrderByDescending(static sample => sample.Value).Take(MaxListedTables).Select(FormatLine));

    private static string FormatLine(Measurement<double> sample)
    {
        string table = $"{sample.Tags[0].Value}".Replace("\\", "\\\\").Replace("\"", "\\\"").Replace("\n", "\\n");
        string seconds = double.IsFinite(sample.Value) ? sample.Value.ToString("0.###", CultureInfo.InvariantCulture) : "+Inf";
        return $"{Name}{{table=\"{table}\"}} {seconds}\n";
    }

    private double StalenessSeconds(ServedTable table) =>
        freshness.Staleness(table) is { } staleness ? ReadFreshnessGate.CeilingMs(staleness) / 1000.0 : double.PositiveInfinity;
}
