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
        ValueOption<string> table = new("--table", "NAME", "Name of the table. When left out: all tables.", defaultValue: "");
        table.Aliases.Add("-t");
        Command command = new(
            "surplus",
            "Show the writes that this site had accepted, or received, and gave up because the present leader site did not have them. "
                + "Decide which of them to write again. Changes of tables, access rules and tokens are listed under $catalogue; "
                + "revocations among them are repeated automatically. "
                + "The node keeps them until its directory that `regatta cluster status` names is deleted.")
        {
            table,
        };
        return common.Runs(command, async (run, token) =>
        {
            OutputFormat format = run.Format(OutputFormat.Table);
            List<object?[]> rows = [];
            await foreach (SurplusResponse page in run.Client.Site.SurplusAsync(run.Get(table), token))
                rows.AddRange(page.Writes.Select(write => Row(write, format)));
            await run.PrintRowsAsync(Columns, rows);
        });
    }

    private static object?[] Row(SurplusWrite write, OutputFormat format) =>
    [
        write.Table, write.Revision, write.Key.ToStringUtf8(), write.HasValue ? "put" : "delete",
        write.HasValue ? Records.ValueText(write.Value, format) : null,
    ];
}
