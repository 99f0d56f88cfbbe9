using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class TableLogCommand
{
    private const int MaxKeysPerRow = 3;

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> table = new("TABLE", "Name of the table.");
        ValueOption<string?> prefix = new("--prefix", "PREFIX", "Only changes to keys that begin with this.");
        ValueOption<ulong?> toRevision = new("--to-revision", "REVISION", "The newest revision to list.");
        ValueOption<uint> limit = new("--limit", "N", "Maximum number of revisions; 0 means no limit.", 20);
        Flag escaped = BytesArgument.CreateEscapedOption();
        Command command = new(
            "log",
            "List a table's revisions at this site with time, author, message and keys, newest first. The log goes back as far as the "
                + "table's changelog. It names three keys of each revision, or 100 with another --output.")
        {
            table, prefix, toRevision, limit, escaped,
        };
        return common.SetAction(command, async (run, token) =>
        {
            OutputFormat format = run.GetFormat(OutputFormat.Table);
            TableLogRequest request = new()
            {
                Table = ByteString.CopyFromUtf8(run.Get(table)),
                Prefix = BytesArgument.Parse(run.Get(prefix) ?? "", prefix.Name, run.Get(escaped)),
                Before = run.Get(toRevision) is { } revision and < ulong.MaxValue ? revision + 1 : 0,
                Limit = run.Get(limit) is > 0 and var count ? count : uint.MaxValue,
            };
            List<object?[]> rows = [];
            TableLogResponse page;
            do
            {
                page = await run.Client.History.LogAsync(request, token);
                rows.AddRange(page.Entries.Select(entry => ToRow(entry, format)));
                request.Before = page.NextBefore;
                request.Limit -= (uint)page.Entries.Count;
            }
            while (request is { Before: > 0, Limit: > 0 });

            await run.PrintRowsAsync(["revision", "time", "author", "message", "changes", "keys"], rows);
            if (page.NextBefore > 0)
                run.Warn($"for older revisions, add --to-revision {page.NextBefore - 1}");
            else if (page.CompactedBefore > 0)
                run.Warn($"the log ends here: this node's changelog has no revisions before {page.CompactedBefore}");
        });
    }

    private static object?[] ToRow(TableLogEntry entry, OutputFormat format) =>
    [
        entry.Revision,
        ResultPrinter.FormatUnixTime(entry.TimeMs),
        ResultPrinter.NullIfEmpty(entry.Author),
        ResultPrinter.NullIfEmpty(entry.Message),
        entry.Changes,
        ToKeysCell(entry, format),
    ];

    private static object? ToKeysCell(TableLogEntry entry, OutputFormat format) => format switch
    {
        OutputFormat.Json or OutputFormat.JsonLines =>
            entry.Keys.Select(static key => new (string, object?)[] { ("key", key.Key), ("change", GetOperationName(key)) }),
        OutputFormat.Table => FormatKeys(entry, MaxKeysPerRow),
        _ => FormatKeys(entry, entry.Keys.Count),
    };

    /// <summary>Formats the keys that a revision changed. Returns bytes, because a key need not be UTF-8.</summary>
    private static ByteString? FormatKeys(TableLogEntry entry, int maxKeys)
    {
        List<byte> text = [];
        foreach (ChangedKey key in entry.Keys.Take(maxKeys))
            text.AddRange(ByteString.CopyFromUtf8($"{(text.Count > 0 ? ", " : "")}{GetOperationName(key)} ").Concat(key.Key));
        if (entry.Changes > (ulong)maxKeys)
            text.AddRange(", ..."u8);
        return text.Count > 0 ? ByteString.CopyFrom(text.ToArray()) : null;
    }

    private static string GetOperationName(ChangedKey key) => key.IsDeleted ? "delete" : "put";
}
