using System.CommandLine;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv get</c>: prints the value of a key, or the keys and values of a range.</summary>
internal static class KvGetCommand
{
    public static Command Create(CommonOptions common)
    {
        Command command = new("get",
            "Print the value of a key, or the keys and values of a range of any size at one revision. Exits with 3 if nothing is found.");
        KeyOptions keys = new(command, isReading: true);
        RangeOptions range = new(command);
        ReadOptions reading = new(command, common, "local");
        return common.Runs(command, async (run, token) =>
        {
            RangeRequest request = range.Request(run, keys.Select(run), reading.Request(run, Consistency.Local));
            KeyValueParts view = range.View(run);
            KeyValuePrinter printer = new(new OutputSink(run.Context.Output), run.Format(), view);
            ClientOptions options = run.Connection with { Answered = printer.SetProvenance };
            if (view.CountOnly)
            {
                await printer.PageAsync(await KeyCount.CountAsync(run, options, request, token), token);
                await printer.EndAsync(token);
                return ExitCode.Ok;
            }
            using RegattaClient client = new(options);
            if (run.Format() == OutputFormat.Simple && request.RangeEnd.IsEmpty && !view.KeysOnly)
            {
                RangeResponse reply = await client.Kv.RangeAsync(request, token);
                return reply.Kvs.Count > 0 ? await PrintValueAsync(run.Context, reply.Kvs[0].Value.Memory) : NotFound(run, request);
            }
            long found = await RangePrinter.PrintAsync(client, request, printer, token);
            return found > 0 ? ExitCode.Ok : NotFound(run, request);
        });
    }

    // Prints the exact bytes, but escapes control characters on a terminal.
    private static async Task<int> PrintValueAsync(CommandContext context, ReadOnlyMemory<byte> value)
    {
        if (context.OutputIsTerminal)
            await context.PrintLineAsync(EscapedText.ForTerminal(value.Span));
        else
            await context.PrintAsync(output => output.WriteRaw(value.Span, newLine: true));
        return ExitCode.Ok;
    }

    private static int NotFound(Invocation run, RangeRequest request)
    {
        string hint = request.Key.Span switch
        {
            [(byte)'/', ..] => "a leading slash is part of the key: try without it, or list the keys with `regatta kv ls`",
            [.., (byte)'/'] when request.RangeEnd.IsEmpty => "to list a folder, use `regatta kv ls`; to read all its keys, use --prefix",
            _ => "",
        };
        run.Warn(request.RangeEnd.IsEmpty
            ? $"{EscapedText.Of(request.Key.Span)} is not in table {run.Table}"
            : $"table {run.Table} has no key in this range", hint);
        return ExitCode.NotFound;
    }
}
