using System.CommandLine;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv</c>: the parent of the commands that read and write keys.</summary>
internal static class KvCommands
{
    public static Command Create(CommonOptions common) => common.Connected(new Command("kv", "Read and write the keys of a table.")
    {
        KvGetCommand.Create(common),
        KvListCommand.Create(common),
        KvPutCommand.Create(common),
        KvDelCommand.Create(common),
        KvTxnCommand.Create(common),
        KvWatchCommand.Create(common),
        KvHistoryCommand.Create(common),
        common.Table,
    });
}
