using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Kv;

internal static class KvHistoryCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string> key = new("KEY", "The key.");
        Flag escaped = BytesArgument.CreateEscapedOption();
        Command command = new(
            "history",
            "Show who changed a key, when and why, oldest change first. History goes back as far as the table's changelog. "
                + "Authors are recorded for clients that use a certificate or a token.")
        {
            key, escaped,
        };
        return common.SetAction(command, async (run, token) =>
        {
            OutputFormat format = run.GetFormat(OutputFormat.Table);
            KeyHistoryRequest request = new()
            {
                Table = run.TableNameUtf8,
                Key = BytesArgument.Parse(run.Get(key), "KEY", run.Get(escaped)),
            };
            List<object?[]> rows = await LongRunningCall.RunAsync(run, "searching the changelog", async client =>
                await client.History.KeyAsync(request, token)
                    .SelectMany(page => page.Changes.Select(change => ToRow(change, format))).ToListAsync(token));
            await run.PrintRowsAsync(["revision", "time", "author", "change", "value", "message"], rows);
            return rows.Count > 0 ? ExitCode.Ok : ExitCode.NotFound;
        });
    }

    private static object?[] ToRow(KeyChange change, OutputFormat format) =>
    [
        change.Revision,
        ResultPrinter.FormatUnixTime(change.TimeMs),
        ResultPrinter.NullIfEmpty(change.Author),
        change.Kv is null ? "delete" : "put",
        ResultPrinter.TruncateValue(change.Kv?.Value, format),
        ResultPrinter.NullIfEmpty(change.Message),
    ];
}
