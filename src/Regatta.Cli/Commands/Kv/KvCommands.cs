using System.CommandLine;

namespace Regatta.Cli.Commands.Kv;

internal static class KvCommands
{
    public static Command Create(CommonCliOptions common) =>
        common.WithClientOptions(new Command("kv", "Read and write the keys of a table.")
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
