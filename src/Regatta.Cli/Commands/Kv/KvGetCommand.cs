using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal static class KvGetCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Command command = new("get",
            "Print the value of a key, or the keys and values of a range of any size at one revision. Exits with 3 if nothing is found.");
        KeySelectionOptions keys = new(command, isReadOnly: true);
        RangeOptions range = new(command);
        Flag showTtl = new("--show-ttl", "Also print the time until each key expires. For keys with a lease, this asks the leader site.");
        Flag raw = new("--raw", "Write the value of one key byte for byte, without a final newline. A terminal still gets escaped text.");
        command.Add(showTtl);
        command.Add(raw);
        ReadConsistencyOptions readOptions = new(command, common, "local");
        return common.SetAction(command, async (run, token) =>
        {
            RangeRequest request = range.CreateRequest(run, keys.GetSelection(run), readOptions.CreateRequest(run, Consistency.Local));
            RangePrintMode view = range.GetPrintMode(run);
            bool printsOnlyValue = request.RangeEnd.IsEmpty && run.GetFormat() == OutputFormat.Simple
                && view is { KeysOnly: false, CountOnly: false } && !run.Get(showTtl);
            if (run.Get(raw) && !printsOnlyValue)
                throw CommandException.UsageError(
                    "--raw writes only the value of one key",
                    "name one KEY, and omit --output, --keys-only, --count-only and --show-ttl; for many keys, use `regatta export --dir`");
            KeyValuePrinter printer = new(new BufferedOutput(run.Context.Output), run.GetFormat(), view)
            {
                Ttls = run.Get(showTtl) ? new KeyTtlLookup(run.Client, run.Table) : null,
            };
            ClientOptions options = run.ConnectionOptions with { Answered = printer.SetProvenance };
            if (view.CountOnly)
            {
                await printer.PrintPageAsync(await AffectedKeyCount.CountAsync(run, options, request, token), token);
                await printer.CompleteAsync(token);
                return ExitCode.Ok;
            }
            using RegattaClient client = new(options);
            long keyCount = 0;
            if (request.RangeEnd.IsEmpty)
            {
                RangeResponse reply = await client.Kv.RangeAsync(request, token);
                keyCount = reply.Kvs.Count;
                if (printsOnlyValue && keyCount == 0)
                    return ReportNotFound(run, request);
                if (printsOnlyValue)
                    return await PrintValueAsync(run.Context, reply.Kvs[0].Value.Memory, newLine: !run.Get(raw));
                await printer.PrintPageAsync(reply, token);
            }
            else
            {
                await foreach (RangeResponse page in client.Kv.IterateAsync(request, token))
                {
                    keyCount += page.Kvs.Count;
                    await printer.PrintPageAsync(page, token);
                }
            }
            await printer.CompleteAsync(token);
            return keyCount > 0 ? ExitCode.Ok : ReportNotFound(run, request);
        });
    }

    // Prints the exact bytes, but escapes control characters on a terminal.
    private static async Task<int> PrintValueAsync(CommandContext context, ReadOnlyMemory<byte> value, bool newLine)
    {
        if (context.OutputIsTerminal)
            await context.PrintLineAsync(ByteEscaping.EscapeForTerminal(value.Span));
        else
            await context.PrintAsync(output => output.WriteRaw(value.Span, newLine));
        return ExitCode.Ok;
    }

    private static int ReportNotFound(CommandInvocation run, RangeRequest request)
    {
        string hint = request.Key.Span switch
        {
            [(byte)'/', ..] => "a leading slash is part of the key: try without it, or list the keys with `regatta kv ls`",
            [.., (byte)'/'] when request.RangeEnd.IsEmpty => "to list a folder, use `regatta kv ls`; to read all its keys, use --prefix",
            _ => "",
        };
        run.Warn(request.RangeEnd.IsEmpty
            ? $"{ByteEscaping.Escape(request.Key.Span)} is not in table {run.Table}"
            : $"table {run.Table} has no key in this range", hint);
        return ExitCode.NotFound;
    }
}
