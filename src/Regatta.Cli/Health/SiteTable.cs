using Regatta.Cli.Output;

namespace Regatta.Cli.Health;

/// <summary>
/// Prints one row per site, indented below the relay that it replicates from. If there are too many sites to list, a final line counts the
/// remaining ones by health state.
/// </summary>
internal sealed class SiteTable(SiteTree tree, DateTimeOffset now)
{
    private const string Unknown = "?";

    private static readonly string[] Columns = ["site", "role", "state", "nodes", "staleness", "lag", "backup", "certificates"];

    /// <param name="most">The maximum number of sites to print, not counting the relay sites that they replicate from.</param>
    public void Write(OutputSink output, IReadOnlyList<SiteView> sites, int most)
    {
        SiteLine[] lines = tree.Lines(sites, most);
        Records.Write(output, OutputFormat.Table, Columns, lines.Select(line => Row(line.Site, line.Depth, line.Below)));
        SiteView[] rest = [.. sites.Except(lines.Select(static line => line.Site))];
        string states = string.Join(", ", rest.CountBy(static site => site.State).Select(static one => $"{one.Value} {one.Key}"));
        if (rest.Length > 0)
            output.WriteLine($"... and {rest.Length} more: {states} (--all lists them)");
    }

    private static string Backup(SiteView site) => site.Report switch
    {
        { HasBackupAgeMs: true } => $"{Amounts.Age(site.Report.BackupAgeMs)} old",
        { SchedulesBackups: true } => "none found",
        _ => site.HasReported ? "not scheduled" : Unknown,
    };

    private string Certificates(SiteView site) => (site.CertificateExpiry - now) switch
    {
        null => site.HasReported ? "none" : Unknown,
        { Ticks: <= 0 } => "expired",
        { Days: 0 } left => $"{left.Hours}h left",
        { } left => $"{left.Days}d left",
    };

    private object?[] Row(SiteView site, int depth, int below) =>
    [
        new string(' ', 2 * depth) + site.Report.Name + (site.IsHere ? " (here)" : ""),
        below > 0 ? $"relay for {below}" : site.Role ?? Unknown, site.State,
        site.NodesConnected is { } connected ? $"{connected}/{site.Report.Nodes}" : Unknown,
        site.Report.Leads ? null : site.StalenessMs is { } staleness ? Amounts.Age(staleness) : Unknown,
        site.Report.Leads ? null : site.BehindBytes is { } lag ? Amounts.Bytes(lag) : Unknown,
        Backup(site), Certificates(site),
    ];
}
