using System.Globalization;
using Regatta.Cli.Commands;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Health;

/// <summary>The output of <c>regatta status</c> for programs. Unlike the screen, it is never shortened.</summary>
internal static class StatusRecords
{
    private static readonly string[] FindingColumns = ["site", "kind", "message", "advice", "command"];

    /// <summary>The verdict, then one line per finding.</summary>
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
        ("sites", view.Sites.Select(Fields)),
        ("nodes", view.Health.Nodes.Select(node => Fields(node, view))),
        ("tables", view.Health.Tables.Select(static table => TableStatusCommand.Columns.Zip(TableStatusCommand.Row(table)))),
    ];

    private static object?[] Row(FindingView one) =>
        [one.Site.Name, StateWords.Of(one.Finding.Kind), one.Message, one.Next.Advice, one.Next.Command];

    private static (string, object?)[] Fields(SiteNode node, StatusView view) =>
        [("node", node.NodeId), ("address", node.Address), ("state", view.StateOf(node)), ("leads", view.TablesLedBy(node))];

    private static (string, object?)[] Fields(SiteView site) =>
    [
        ("site", site.Report.Name),
        ("role", site.Role),
        ("state", site.State),
        ("report_age_ms", site.Report.HasAgeMs ? site.Report.AgeMs : null),
        ("nodes", site.Report.HasAgeMs ? site.Report.Nodes : null),
        ("nodes_connected", site.NodesConnected),
        ("staleness_ms", site.StalenessMs),
        ("behind_bytes", site.BehindBytes),
        ("schedules_backups", site.HasReported ? site.Report.SchedulesBackups : null),
        ("backup_age_ms", site.Report.HasBackupAgeMs ? site.Report.BackupAgeMs : null),
        ("certificate_expiry", site.CertificateExpiry?.ToString("yyyy-MM-dd'T'HH:mm:ss'Z'", CultureInfo.InvariantCulture)),
    ];
}
