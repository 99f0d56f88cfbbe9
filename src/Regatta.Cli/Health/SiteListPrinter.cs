using Regatta.Cli.Output;

namespace Regatta.Cli.Health;

/// <summary>
/// Prints one row per site, indented below the relay that it replicates from. If there are too many sites to list, a final line counts the
/// remaining ones by health state.
/// </summary>
internal sealed class SiteListPrinter(SiteReplicationTree tree, DateTimeOffset now)
{
    private const string UnknownCell = "?";

    private static readonly string[] OutputColumns = ["site", "role", "state", "nodes", "staleness", "lag", "backup", "certificates"];

    /// <param name="maxSites">The maximum number of sites to print, not counting the relay sites that they replicate from.</param>
    public void Write(BufferedOutput output, IReadOnlyList<SiteStatusView> sites, int maxSites)
    {
        SiteTreeRow[] lines = tree.SelectRows(sites, maxSites);
        ResultPrinter.Write(
            output, OutputFormat.Table, OutputColumns, lines.Select(line => ToRow(line.Site, line.Depth, line.DownstreamCount)));
        SiteStatusView[] omittedSites = [.. sites.Except(lines.Select(static line => line.Site))];
        string states =
            string.Join(", ", omittedSites.CountBy(static site => site.HealthLabel).Select(static group => $"{group.Value} {group.Key}"));
        if (omittedSites.Length > 0)
            output.WriteLine($"... and {omittedSites.Length} more: {states} (--all lists them)");
    }

    private static string FormatBackupAge(SiteStatusView site) => site.Report switch
    {
        { HasBackupAgeMs: true } => $"{UnitFormatter.FormatDuration(site.Report.BackupAgeMs)} old",
        { SchedulesBackups: true } => "none found",
        _ => site.HasReported ? "not scheduled" : UnknownCell,
    };

    private string FormatCertificateExpiry(SiteStatusView site) => (site.CertificateExpiry - now) switch
    {
        null => site.HasReported ? "none" : UnknownCell,
        { Ticks: <= 0 } => "expired",
        { Days: 0 } remaining => $"{remaining.Hours}h left",
        { } remaining => $"{remaining.Days}d left",
    };

    private object?[] ToRow(SiteStatusView site, int depth, int downstreamCount)
    {
        string name = new string(' ', 2 * depth) + site.Report.Name + (site.IsLocal ? " (here)" : "");
        string role = downstreamCount > 0 ? $"relay for {downstreamCount}" : site.Role ?? UnknownCell;
        string nodes = site.NodesConnected is { } connected ? $"{connected}/{site.Report.Nodes}" : UnknownCell;
        string? staleness = null;
        string? lag = null;
        if (!site.Report.Leads)
        {
            staleness = site.StalenessMs is { } milliseconds ? UnitFormatter.FormatDuration(milliseconds) : UnknownCell;
            lag = site.LagBytes is { } bytes ? UnitFormatter.FormatBytes(bytes) : UnknownCell;
        }

        return [name, role, site.HealthLabel, nodes, staleness, lag, FormatBackupAge(site), FormatCertificateExpiry(site)];
    }
}
