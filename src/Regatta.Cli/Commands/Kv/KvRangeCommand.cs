using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv range</c>: lists a range of keys with their values.</summary>
internal static class KvRangeCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string?> start = new("START", "The first key of the range.") { Arity = ArgumentArity.ZeroOrOne };
        Positional<string?> end = new("END", "The end of the range, exclusive.") { Arity = ArgumentArity.ZeroOrOne };
        ValueOption<string?> prefix = new("--prefix", "PREFIX", "All keys with this prefix.");
        ValueOption<string?> from = new("--from", "KEY", "All keys starting at this one.");
        Flag all = new("--all", "All keys of the table.");
        Flag escaped = BytesArgument.MakeEscapedOption();
        ReadOptions reading = new();
        Command command = new("range", "Print the keys and values of a range of any size, at one revision.")
        {
            start, end, prefix, from, all, escaped,
        };
        reading.AddTo(command);
        command.Add(common.Session);
        return common.Runs(command, async (run, token) =>
        {
            KeySelection keys = Selection(run.Get(start), run.Get(end), run.Get(prefix), run.Get(from), run.Get(all), run.Get(escaped));
            RangeRequest request = reading.Request(run, keys);
            KeyValuePrinter printer = new(new OutputSink(run.Context.Output), run.Format(), reading.View(run));
            using RegattaClient client = reading.Connect(run, printer);
            await RangePrinter.PrintAsync(client, request, printer, token);
        });
    }

    private static KeySelection Selection(string? start, string? end, string? prefix, string? from, bool all, bool escaped)
    {
        int ways = (start is not null ? 1 : 0) + (prefix is not null ? 1 : 0) + (from is not null ? 1 : 0) + (all ? 1 : 0);
        if (ways != 1 || (start is not null && end is null))
            throw CommandException.Usage("give one of START END, --prefix PREFIX, --from KEY or --all");
        if (prefix is not null)
            return KeySelection.Prefix(BytesArgument.Parse(prefix, "--prefix", escaped));
        if (from is not null)
            return KeySelection.From(NotEmpty(BytesArgument.Parse(from, "--from", escaped), "--from"));
        return all
            ? KeySelection.All
            : new(NotEmpty(BytesArgument.Parse(start!, "START", escaped), "START"), KeySelection.RangeEndOf(end!, escaped));
    }

    private static ByteString NotEmpty(ByteString key, string what) =>
        key.IsEmpty ? throw CommandException.Usage($"{what} is empty", "to begin with the first key, use --all") : key;
}
