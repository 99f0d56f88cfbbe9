using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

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
            PastState? past = run.Get(to) is { } text ? PastArgument.Parse(text, run.Context.Clock) : null;
            KeyHistoryRequest request = new() { Table = run.TableBytes, Key = BytesArgument.Parse(run.Get(key), "KEY", run.Get(escaped)) };
            using ConditionalWrite write = new(run, request.Key);
            (KeyValue? current, ulong revision) = await write.ReadAsync(token);
            if (past?.Revision > revision || past?.TimeMs / 1000 > run.Context.Clock.GetUtcNow().ToUnixTimeSeconds())
                throw Refusal($"{run.Get(to)} is in the future: the table is at revision {revision}");

            // A follower site may not have the latest changes yet.
            await run.Client.Kv.RangeAsync(new() { Table = request.Table, Key = request.Key, MinRevision = revision }, token);
            List<KeyChange> changes = await run.Client.History.KeyAsync(request, token)
                .SelectMany(static page => page.Changes).Where(change => change.Revision <= revision).ToListAsync(token);
            KeyChange earlier = Find(changes, past, write.Name);
            if (earlier.Kv is { Lease: not 0 })
                throw Refusal($"{write.Name} had a lease at revision {earlier.Revision}, and restoring it would make it permanent");
            bool differs = earlier.Kv?.Value != current?.Value;
            WriteReply? written =
                differs ? await write.WriteAsync(current?.ModRevision ?? 0, earlier.Kv?.Value, wantPrevious: false, token) : null;
            if (differs && run.Context.ErrorIsTerminal && !run.HasFormat)
            {
                await run.Context.Error.WriteAsync(DiffText.Of(
                    new KeyFolder(request.Table, ByteString.Empty), [new Change(request.Key, current?.Value, earlier.Kv?.Value)],
                    withValues: true, withColors: !run.Context.WithoutColors));
            }

            await run.PrintFieldsAsync(
                ("revision", written?.Header?.Revision ?? revision), ("changed", differs ? 1 : 0), ("as_of_revision", earlier.Revision));
        });
    }

    /// <summary>The change whose result the key had at that point; without a point, the one before the last.</summary>
    private static KeyChange Find(List<KeyChange> changes, PastState? past, string name)
    {
        if (changes.Count == 0)
            throw new CommandException(ExitCode.NotFound, $"{name} has no history in this table", "check the key and --table");
        int index = past switch
        {
            null => changes.Count - 2,
            { StateCase: PastState.StateOneofCase.Revision } => changes.FindLastIndex(change => change.Revision <= past.Revision),
            _ => changes.FindLastIndex(change => change.TimeMs <= past.TimeMs),
        };
        if (index < 0)
        {
            throw new CommandException(
                ExitCode.Failed, $"the history of {name} has no value before revision {changes[0].Revision}",
                "to remove the key, use `regatta kv del`; older values may be in a backup");
        }

        return past?.StateCase == PastState.StateOneofCase.TimeMs && changes[index].TimeMs == 0
            ? throw Refusal($"the time of revision {changes[index].Revision} is unknown")
            : changes[index];
    }

    private static CommandException Refusal(string reason) => new(ExitCode.Failed, reason, "choose a revision from `regatta kv history`");
}
