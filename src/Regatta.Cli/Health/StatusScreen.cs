using System.Text;
using Regatta.Cli.Output;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthResponse.Types;

namespace Regatta.Cli.Health;

/// <summary>
/// The human-readable output of <c>regatta status</c>. Long lists show only their worst entries, so that the output fits on one screen.
/// </summary>
internal sealed class StatusScreen(StatusView view, OutputSink output, bool showsAll, DateTimeOffset now)
{
    private const int MostProblems = 5;
    private const int MostUnchecked = 2;
    private const int MostSites = 8;
    private const int MostTables = 5;
    private const string Unknown = "?";

    public void Write()
    {
        FindingView[] problems = [.. view.Findings.Where(static one => one.IsProblem)];
        HealthResponse health = view.Health;
        output.WriteLine(health.Verdict switch
        {
            Verdict.Healthy => $"Healthy: {Amounts.Count(health.Sites.Count, "site")}, "
                + $"{Amounts.Count(health.Sites.Sum(static site => site.Nodes), "node")}, {Amounts.Count(health.Tables.Count, "table")}.",
            Verdict.Unhealthy => $"Unhealthy: {Amounts.Count(problems.Length, "problem")}.",
            _ => "Unknown: no problem was found, but not everything could be checked.",
        });
        WriteFindings("PROBLEMS", problems, MostProblems);
        WriteFindings("NOT CHECKED", [.. view.Findings.Where(static one => !one.IsProblem)], MostUnchecked);
        output.WriteLine("");
        new SiteTable(view.Tree, now).Write(output, view.Sites, showsAll ? view.Sites.Count : MostSites);
        WriteTable(["node", "raft address", "state", "leads"], health.Nodes.Select(Row), health.Nodes.Count);
        WriteTable(["table", "state", "revision", "size", "leader", "staleness"], WorstFirst(health.Tables).Select(Row), MostTables);
    }

    /// <summary>Sorts the least healthy tables first, comparing staleness in whole seconds. Ties go to the larger table.</summary>
    private static IEnumerable<TableHealth> WorstFirst(IEnumerable<TableHealth> tables) => tables.OrderByDescending(static table =>
        (table.Fault.Length > 0, table.Leader == 0, table.Following is { State: not Following.Types.State.Following },
            table.Following?.StalenessMs / 1000, table.DbBytes));

    private static object?[] Row(TableHealth table) =>
    [
        table.Name, StateWords.Of(table), table.HasRevision ? table.Revision : Unknown,
        table.HasDbBytes ? Amounts.Bytes(table.DbBytes) : Unknown, table.Leader > 0 ? table.Leader : null,
        table.Following is not { } following ? null : following.HasStalenessMs ? Amounts.Age(following.StalenessMs) : Unknown,
    ];

    // A site's only node has no peers, so it does not use its Raft address.
    private object?[] Row(SiteNode node) =>
    [
        node.NodeId, node.Address.Length > 0 && view.Health.Nodes.Count > 1 ? node.Address : null, view.StateOf(node),
        view.TablesLedBy(node),
    ];

    private void WriteFindings(string heading, FindingView[] findings, int most) => WriteSection(findings, most, shown =>
    {
        output.WriteLine(heading);
        foreach (FindingView one in shown)
        {
            string since = one is { Finding.Kind: HealthFinding.Types.Kind.SiteSilent, Site.HasAgeMs: true }
                ? $" (last report {Amounts.Age(one.Site.AgeMs)} ago)"
                : "";
            WriteEscaped($"* {one.Site.Name}: {one.Message}{since}");
            if (!ReferenceEquals(one.Site, view.Health.Sites[0]) && one.Message.Contains("regatta ", StringComparison.OrdinalIgnoreCase))
                output.WriteLine("  That site wrote the line above. Check its command before you run it.");
            WriteEscaped($"  {one.Next.Advice}: {one.Next.Command}");
        }
    });

    private void WriteTable(string[] columns, IEnumerable<object?[]> rows, int most) =>
        WriteSection(rows.ToArray(), most, shown => Records.Write(output, OutputFormat.Table, columns, shown));

    private void WriteSection<T>(T[] entries, int most, Action<T[]> write)
    {
        if (entries.Length == 0)
            return;
        int count = showsAll ? entries.Length : Math.Min(most, entries.Length);
        output.WriteLine("");
        write(entries[..count]);
        if (count < entries.Length)
            output.WriteLine($"... and {entries.Length - count} more (--all lists them)");
    }

    private void WriteEscaped(string line) => output.WriteLine(EscapedText.Of(Encoding.UTF8.GetBytes(line)));
}
