using System.Text;
using Regatta.Cli.Output;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthResponse.Types;

namespace Regatta.Cli.Health;

/// <summary>
/// The human-readable output of <c>regatta status</c>. Long lists show only their worst entries, so that the output fits on one screen.
/// </summary>
internal sealed class StatusScreen(HealthStatusView view, BufferedOutput output, bool showAll, DateTimeOffset now)
{
    private const int MaxProblemsShown = 5;
    private const int MaxSkippedChecksShown = 2;
    private const int MaxReleasesShown = 3;
    private const int MaxSitesShown = 8;
    private const int MaxTablesShown = 5;
    private const string UnknownCell = "?";

    private readonly TableFilter _tables = new(view.Health.Tables.Select(static table => table.Name), showAll);

    public void Write()
    {
        HealthFindingView[] problems = [.. view.Findings.Where(static finding => finding.IsProblem)];
        HealthResponse health = view.Health;
        output.WriteLine(health.Verdict switch
        {
            Verdict.Healthy => $"Healthy: {UnitFormatter.FormatCount(health.Sites.Count, "site")}, "
                + $"{UnitFormatter.FormatCount(health.Sites.Sum(static site => site.Nodes), "node")}, "
                + $"{UnitFormatter.FormatCount(health.Tables.Count(table => _tables.Counts(table.Name)), "table")}.",
            Verdict.Unhealthy => $"Unhealthy: {UnitFormatter.FormatCount(problems.Length, "problem")}.",
            _ => "Unknown: no problem was found, but not everything could be checked.",
        });
        WriteFindings("PROBLEMS", problems, MaxProblemsShown);
        WriteFindings("NOT CHECKED", [.. view.Findings.Where(static finding => !finding.IsProblem)], MaxSkippedChecksShown);
        WriteSection(health.Releases.OrderByDescending(static status => status.IsStuck).ToArray(), MaxReleasesShown, shown =>
        {
            foreach (ReleaseStatus status in shown)
                WriteEscaped(new ReleaseSummary(status, now).GetHeadline(withCountdown: true));
        });
        output.WriteLine("");
        new SiteListPrinter(view.Tree, now).Write(output, view.Sites, showAll ? view.Sites.Count : MaxSitesShown);
        WriteTable(["node", "raft address", "state", "leads"], health.Nodes.Select(ToRow), health.Nodes.Count);
        WriteTable(
            ["table", "state", "revision", "size", "leader", "staleness"],
            SortWorstFirst(health.Tables.Where(_tables.Lists)).Select(ToRow), MaxTablesShown);
    }

    /// <summary>Sorts the least healthy tables first, comparing staleness in whole seconds. Ties go to the larger table.</summary>
    private static IEnumerable<TableHealth> SortWorstFirst(IEnumerable<TableHealth> tables) => tables.OrderByDescending(static table =>
        (table.Fault.Length > 0, table.Leader == 0, table.Following is { State: not Following.Types.State.Following },
            table.Following?.StalenessMs / 1000, table.DbBytes));

    private static object?[] ToRow(TableHealth table)
    {
        object revision = table.HasRevision ? table.Revision : UnknownCell;
        string size = table.HasDbBytes ? UnitFormatter.FormatBytes(table.DbBytes) : UnknownCell;
        object? leader = table.Leader > 0 ? table.Leader : null;
        string? staleness = table.Following switch
        {
            null => null,
            { HasStalenessMs: true } following => UnitFormatter.FormatDuration(following.StalenessMs),
            _ => UnknownCell,
        };
        return [table.Name, StateNames.Of(table), revision, size, leader, staleness];
    }

    // A site's only node has no peers, so it does not use its Raft address.
    private object?[] ToRow(SiteNode node) =>
    [
        node.NodeId, node.Address.Length > 0 && view.Health.Nodes.Count > 1 ? node.Address : null, view.StateOf(node),
        view.GetTablesLedBy(node).Count(_tables.Counts),
    ];

    private void WriteFindings(string heading, HealthFindingView[] findings, int limit) => WriteSection(findings, limit, shown =>
    {
        output.WriteLine(heading);
        foreach (HealthFindingView finding in shown)
        {
            string reportAge = finding is { Finding.Kind: HealthFinding.Types.Kind.SiteSilent, Site.HasAgeMs: true }
                ? $" (last report {UnitFormatter.FormatDuration(finding.Site.AgeMs)} ago)"
                : "";
            WriteEscaped($"* {finding.Site.Name}: {finding.Message}{reportAge}");
            if (!ReferenceEquals(finding.Site, view.Health.Sites[0])
                && finding.Message.Contains("regatta ", StringComparison.OrdinalIgnoreCase))
                output.WriteLine("  That site wrote the line above. Check its command before you run it.");
            WriteEscaped($"  {finding.NextStep.Advice}: {finding.NextStep.Command}");
        }
    });

    private void WriteTable(string[] columns, IEnumerable<object?[]> rows, int limit) =>
        WriteSection(rows.ToArray(), limit, shown => ResultPrinter.Write(output, OutputFormat.Table, columns, shown));

    private void WriteSection<T>(T[] entries, int limit, Action<T[]> write)
    {
        if (entries.Length == 0)
            return;
        int count = showAll ? entries.Length : Math.Min(limit, entries.Length);
        output.WriteLine("");
        write(entries[..count]);
        if (count < entries.Length)
            output.WriteLine($"... and {entries.Length - count} more (--all lists them)");
    }

    private void WriteEscaped(string line) => output.WriteLine(ByteEscaping.Escape(Encoding.UTF8.GetBytes(line)));
}
