using Regatta.Cli.Commands;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Health;

/// <summary>The machine-readable output of <c>regatta status</c>. Unlike the output for people, it is never truncated.</summary>
internal static class MachineReadableStatus
{
    public static readonly string[] SiteColumns =
    [
        "site", "role", "state", "report_age_ms", "nodes", "nodes_connected", "staleness_ms", "behind_bytes", "schedules_backups",
        "backup_age_ms", "certificate_expiry", "upstream",
    ];

    private static readonly string[] FindingColumns = ["site", "kind", "message", "advice", "command"];

    public static void WriteLines(HealthStatusView view, BufferedOutput output)
    {
        output.WriteLine(StateNames.ToSnakeCase(view.Health.Verdict));
        ResultPrinter.Write(output, OutputFormat.Simple, FindingColumns, view.Findings.Select(ToRow));
    }

    public static (string, object?)[] ToJsonFields(HealthStatusView view) =>
    [
        ("status", StateNames.ToSnakeCase(view.Health.Verdict)),
        ("problems", view.Findings.Where(static finding => finding.IsProblem).Select(static finding => FindingColumns.Zip(ToRow(finding)))),
        ("unchecked", view.Findings.Where(static finding => !finding.IsProblem)
            .Select(static finding => FindingColumns.Zip(ToRow(finding)))),
        ("sites", view.Sites.Select(site => SiteColumns.Zip(ToRow(site, view.Tree)))),
        ("nodes", view.Health.Nodes.Select(node => ToFields(node, view))),
        ("tables", view.Health.Tables.Select(static table => TableListCommand.OutputColumns.Zip(TableListCommand.ToRow(table)))),
    ];

    public static object?[] ToRow(SiteStatusView site, SiteReplicationTree tree)
    {
        object? ageMs = site.Report.HasAgeMs ? site.Report.AgeMs : null;
        object? nodes = site.Report.HasAgeMs ? site.Report.Nodes : null;
        bool? schedulesBackups = site.HasReported ? site.Report.SchedulesBackups : null;
        object? backupAgeMs = site.Report.HasBackupAgeMs ? site.Report.BackupAgeMs : null;
        string? certificateExpiry = site.CertificateExpiry is { } expiry ? ResultPrinter.FormatTime(expiry) : null;
        return
        [
            site.Report.Name, site.Role, site.HealthLabel, ageMs, nodes, site.NodesConnected, site.StalenessMs, site.LagBytes,
            schedulesBackups, backupAgeMs, certificateExpiry, tree.GetUpstream(site)?.Report.Name,
        ];
    }

    private static object?[] ToRow(HealthFindingView finding) =>
        [finding.Site.Name, StateNames.ToSnakeCase(finding.Finding.Kind), finding.Message, finding.NextStep.Advice,
            finding.NextStep.Command];

    private static (string, object?)[] ToFields(SiteNode node, HealthStatusView view) =>
        [("node", node.NodeId), ("address", node.Address), ("state", view.StateOf(node)), ("leads", view.GetTablesLedBy(node).Count())];
}
