using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// <c>regatta site surplus</c>: shows the writes that a site rolled back after a change of leader site, because the new leader site did not
/// have them.
/// </summary>
internal static class SiteSurplusCommand
{
    private static readonly string[] Columns = ["table", "revision", "key", "change", "value"];

    public static Command Create(CommonOptions common)
    {
        ValueOption<string> table = new("--table", "TABLE", "Name of the table. Defaults to all tables.", defaultValue: "");
        table.Aliases.Add("-t");
        Command command = new(
            "surplus",
            "Show writes that this site accepted or replicated, but later discarded because the current leader site did not have them, so "
                + "that you can decide which to reapply. Changes to tables, access rules and tokens are listed under $catalogue. "
                + "Revocations are reapplied automatically. The node keeps these writes until you delete the directory shown by `regatta "
                + "status`.")
        {
            table,
        };
        return common.Runs(command, async (run, token) =>
        {
            OutputFormat format = run.Format(OutputFormat.Table);
            List<object?[]> rows = [];
            SortedSet<string> incomplete = new(StringComparer.Ordinal);
            List<SurplusResponse> pages = await LongCall.RunAsync(
                run, "reading the discarded tables", client => client.Site.SurplusAsync(run.Get(table), token).ToListAsync(token).AsTask());
            foreach (SurplusResponse page in pages)
            {
                rows.AddRange(page.Writes.Select(write => Row(write, format)));
                if (page.IncompleteTable.Length > 0)
                    incomplete.Add(page.IncompleteTable);
            }

            await run.PrintRowsAsync(Columns, rows);
            foreach (string name in incomplete)
            {
                run.Warn($"table {name}: the list may be incomplete, because the oldest discarded revisions were compacted or purged",
                    "their deletions and overwritten values are missing; the last value of every remaining key is listed");
            }
        });
    }

    private static object?[] Row(SurplusWrite write, OutputFormat format) =>
    [
        write.Table, write.Revision, write.Key, write.HasValue ? "put" : "delete",
        write.HasValue ? Records.ValueCell(write.Value, format) : null,
    ];
}
