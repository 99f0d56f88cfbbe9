using Regatta.Cli.Commands;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Health;

/// <summary>The machine-readable output of <c>regatta status</c>. Unlike the output for people, it is never truncated.</summary>
internal static class StatusRecords
{
    public static readonly string[] SiteColumns =
    [
        "site", "role", "state", "report_age_ms", "nodes", "nodes_connected", "staleness_ms", "behind_bytes", "schedules_backups",
        "backup_age_ms", "certificate_expiry", "upstream",
    ];

    private static readonly string[] FindingColumns = ["site", "kind", "message", "advice", "command"];

    /// <summary>Prints the overall result of the health check, followed by one line per finding.</summary>
    public static void WriteLines(StatusView view, OutputSink output)
    {
        output.WriteLine(StateWords.Of(view.Health.Verdict));
        Records.Write(output, OutputFormat.Simple, FindingColumns, view.Findings.Select(Row));
    }

    public static (string, object?)[] Document(StatusView view) =>
    [
        ("status", StateWords.Of(view.Health.Verdict)),
        ("problems", view.Findings.Where(static one => one.IsProblem).Select(static one => FindingColumns.Zip(Row(one)))),
        ("unchecked", view.Findings.Where(static one => !one.IsProblem).Select(static one => FindingColumns.Zip(Row(one)))),
        ("sites", view.Sites.Select(site => SiteColumns.Zip(Row(site, view.Tree)))),
        ("nodes", view.Health.Nodes.Select(node => Fields(node, view))),
        ("tables", view.Health.Tables.Select(static table => TableListCommand.Columns.Zip(TableListCommand.Row(table)))),
    ];

    public static object?[] Row(SiteView site, SiteTree tree) =>
    [
        site.Report.Name, site.Role, site.State, site.Report.HasAgeMs ? site.Report.AgeMs : null,
        site.Report.HasAgeMs ? site.Report.Nodes : null, site.NodesConnected, site.StalenessMs, site.BehindBytes,
        site.HasReported ? site.Report.SchedulesBackups : null, site.Report.HasBackupAgeMs ? site.Report.BackupAgeMs : null,
        site.CertificateExpiry is { } expiry ? Records.TimeText(expiry) : null, tree.UpstreamOf(site)?.Report.Name,
    ];

    private static object?[] Row(FindingView one) =>
        [one.Site.Name, StateWords.Of(one.Finding.Kind), one.Message, one.Next.Advice, one.Next.Command];

    private static (string, object?)[] Fields(SiteNode node, StatusView view) =>
        [("node", node.NodeId), ("address", node.Address), ("state", view.StateOf(node)), ("leads", view.TablesLedBy(node))];
}
