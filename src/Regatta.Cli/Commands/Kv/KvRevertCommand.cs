using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv revert</c>: writes an earlier value of one key again. Needs rights only to that key, at any site.</summary>
internal static class KvRevertCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> key = new("KEY", "The key.");
        ValueOption<string?> to = new("--to", "REVISION|TIME",
            "A revision from `regatta kv history`, a time such as 2026-12-24T18:00:00Z, or 90m for 90 minutes ago. "
                + "By default, the key's last change is undone.");
        Flag escaped = BytesArgument.MakeEscapedOption();
        Command command = new("revert", "Restore an earlier value of a key. This is a new write, so you can revert it too.")
        {
            key, to, escaped, common.Message, common.Session,
        };
        return common.Runs(command, async (run, token) =>
        {
            PastState past = run.Get(to) is { } text ? PastArgument.Parse(text, run.Context.Clock) : new();
            (past.Table, past.Key) = (run.TableBytes, BytesArgument.Parse(run.Get(key), "KEY", run.Get(escaped)));
            RevertResponse reply;
            try
            {
                reply = await run.Client.History.RevertAsync(past, token);
            }
            catch (RegattaException e) when (e.Reason == ErrorReasons.NoHistory)
            {
                throw new CommandException(ExitCode.NotFound, e.Message, "check the key and --table");
            }

            if (reply.Difference is { } changed && run.Context.ErrorIsTerminal && !run.HasFormat)
            {
                await run.Context.Error.WriteAsync(DiffText.Of(
                    new KeyFolder(past.Table, ByteString.Empty), [new Change(past.Key, changed.Now?.Value, changed.Then?.Value)],
                    withValues: true, withColors: !run.Context.WithoutColors));
            }

            await run.PrintFieldsAsync(("revision", reply.Header.Revision), ("changed", reply.Changed), ("as_of_revision", reply.Revision));
        });
    }
}
