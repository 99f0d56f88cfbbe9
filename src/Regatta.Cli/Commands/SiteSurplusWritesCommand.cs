using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// <c>regatta site surplus</c>: shows the writes that a site rolled back after a change of leader site, because the new leader site did not
/// have them, or that it lost with restored disks.
/// </summary>
internal static class SiteSurplusWritesCommand
{
    private static readonly string[] OutputColumns = ["table", "revision", "key", "change", "value"];

    public static Command Create(CommonCliOptions common)
    {
        ValueOption<string> table = new("--table", "TABLE", "Name of the table. Defaults to all tables.", defaultValue: "");
        table.Aliases.Add("-t");
        Command command = new(
            "surplus",
            "Show writes that this site accepted or replicated, but later discarded because the current leader site or its restored "
                + "disks did not have them, so that you can decide which to reapply. Changes to tables, access rules and tokens are listed "
                + "under $catalogue. After a promotion, revocations are reapplied automatically. The node keeps these writes until you "
                + "delete the directory shown by `regatta status` at this site.")
        {
            table,
        };
        return common.SetAction(command, async (run, token) =>
        {
            OutputFormat format = run.GetFormat(OutputFormat.Table);
            List<object?[]> rows = [];
            SortedSet<string> incompleteTables = new(StringComparer.Ordinal);
            List<SurplusResponse> pages = await LongRunningCall.RunAsync(
                run, "reading the discarded tables", client => client.Site.SurplusAsync(run.Get(table), token).ToListAsync(token).AsTask());
            foreach (SurplusResponse page in pages)
            {
                rows.AddRange(page.Writes.Select(write => ToRow(write, format)));
                if (page.IncompleteTable.Length > 0)
                    incompleteTables.Add(page.IncompleteTable);
            }

            await run.PrintRowsAsync(OutputColumns, rows);
            foreach (string name in incompleteTables)
            {
                run.Warn($"table {name}: the list may be incomplete, because the oldest discarded revisions were compacted or purged",
                    "their deletions and overwritten values are missing; the last value of every remaining key is listed");
            }
        });
    }

    private static object?[] ToRow(SurplusWrite write, OutputFormat format) =>
    [
        write.Table, write.Revision, write.Key, write.HasValue ? "put" : "delete",
        write.HasValue ? ResultPrinter.TruncateValue(write.Value, format) : null,
    ];
}
