using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Txn;
using Regatta.Protocol;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal static class KvTxnCommand
{
    /// <summary>The example transaction shown by --help and in docs/reference/cli.md. A test checks that it parses.</summary>
    public const string Example = """
        # Take the lock if it is free; otherwise show who holds it.
        compares:
        missing("lock")
        value("mode") = "open"

        success:
        put lock "node 7"
        get --prefix limits/

        failure:
        get lock
        """;

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> file = new("FILE", "File with the transaction; - is standard input.") { DefaultValueFactory = _ => "-" };
        Command command = new("txn",
            "Run a transaction: the success operations if all compares are true, otherwise the failure operations. "
                + "For example:\n\n" + Example)
            {
                file, common.WriteMessageOption, common.SessionFileOption,
            };
        return common.SetAction(command, async (run, token) =>
        {
            TxnRequest request = TxnParser.Parse(await ReadTxnTextAsync(run.Get(file), run.Context, token), run.Table);
            TxnResponse reply = await run.Client.Kv.TxnAsync(request, token);
            await run.Context.PrintAsync(output => new TxnResponsePrinter(request, reply).Write(output, run.GetFormat()));
        });
    }

    private static async Task<string> ReadTxnTextAsync(string file, CommandContext context, CancellationToken token)
    {
        string? path = file == "-" ? null : file;
        if (path is null && context.InputIsTerminal)
            context.StandardError.WriteLine("reading the transaction from the terminal; end it with Ctrl-D");
        ReadOnlyMemory<byte> bytes = await FileArgumentReader.ReadBytesAsync(path, context, token);
        try
        {
            return TextFile.Decode(bytes, path ?? FileArgumentReader.StandardInputName);
        }
        catch (IOException e)
        {
            throw CommandException.UsageError(e.Message, "write binary bytes as \\xNN within double quotes");
        }
    }
}
