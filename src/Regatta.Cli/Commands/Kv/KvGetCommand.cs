using System.CommandLine;
using Regatta.Cli.Input;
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
        Positional<string> key = new("KEY", "The key.");
        Positional<string?> end = new(
            "RANGE_END", "Read the keys from KEY up to, but not including, this one.")
        { Arity = ArgumentArity.ZeroOrOne };
        Flag prefix = new("--prefix", "Read all keys that begin with KEY.");
        Flag escaped = BytesArgument.MakeEscapedOption();
        ReadOptions reading = new();
        Command command = new("get",
            "Print the value of a key, or the keys and values of a range. Exits with code 3 if nothing is found.")
            {
                key, end, prefix, escaped,
            };
        reading.AddTo(command);
        command.Add(common.Session);
        return common.Runs(command, async (run, token) =>
        {
            RangeRequest request = reading.Request(run, KeySelection.Of(run.Parsed, key, end, prefix, escaped));
            KeyValueParts view = reading.View(run);
            KeyValuePrinter printer = new(new OutputSink(run.Context.Output), run.Format(), view);
            using RegattaClient client = reading.Connect(run, printer);
            if (run.Format() == OutputFormat.Simple && request.RangeEnd.IsEmpty && !view.KeysOnly && !view.CountOnly)
            {
                RangeResponse reply = await client.Kv.RangeAsync(request, token);
                return reply.Kvs.Count > 0 ? await PrintValueAsync(run.Context, reply.Kvs[0].Value.Memory) : NotFound(run, request);
            }
            long found = await RangePrinter.PrintAsync(client, request, printer, token);
            return found > 0 || view.CountOnly ? ExitCode.Ok : NotFound(run, request);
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
            [.., (byte)'/'] when request.RangeEnd.IsEmpty => "to list a folder, use `regatta kv ls`; to read all its keys, add --prefix",
            _ => "",
        };
        run.Warn(request.RangeEnd.IsEmpty
            ? $"{EscapedText.Of(request.Key.Span)} is not in table {run.Table}"
            : $"table {run.Table} has no key in this range", hint);
        return ExitCode.NotFound;
    }
}
