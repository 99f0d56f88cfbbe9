using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Commands.Releases;

/// <summary><c>regatta release status</c> and <c>log</c>: show the progress and the history of a table's releases.</summary>
internal static class ProgressCommands
{
    public static Command Status(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        Flag watch = new("--watch",
            "Follow the latest release. Exits with 0 when it completes, 8 if it is stuck, or 1 if it is aborted, unless the draft "
                + "was already reset.", "-w");
        Command command = new("status", "Show the latest release: its rings and sites, the evidence, and what to do next.") { name, watch };
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            ReleaseStatus status = await table.StatusAsync(token);
            bool follows = run.Get(watch) && !await IsSettledAsync(table, status, token);
            await (follows ? new ReleaseWatch(run, table).FollowAsync(status, token) : table.PrintAsync(status));
        });
    }

    public static Command Log(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        ValueOption<long?> release = new("--release", "ID", "Show what this release changes instead. With --output, lists only the keys.");
        Command command = new("log", "Show the last 100 steps of a table's releases, oldest first: who took them, when and why.")
        {
            name, release,
        };
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            if (run.Get(release) is not { } id)
            {
                ReleaseStatus status = await table.StatusAsync(token);
                await run.PrintRowsAsync(["time", "release", "event", "ring", "author", "message"], status.Log.Select(Row));
                return;
            }

            ReleaseChanges diff = await table.DiffAsync(new ReleaseDiffRequest { Release = id }, token);
            ChangeReport report = new(run, table.Keys, diff.Changes);
            await report.PrintAsync();
            foreach (string line in diff.Notes.Prepend(report.Summary))
                await run.Context.Error.WriteLineAsync(line);
        });
    }

    private static object?[] Row(ReleaseEvent entry) =>
    [
        Records.TimeText(DateTimeOffset.FromUnixTimeMilliseconds(entry.TimeMs)), entry.Release > 0 ? entry.Release : null,
        StateWords.Of(entry.Kind), OrNull(entry.Ring), entry.HasAuthor ? OrNull(entry.Author) : "(automatic)", OrNull(entry.Message),
    ];

    private static string? OrNull(string text) => text.Length > 0 ? text : null;

    /// <summary>Whether the latest release was aborted and the draft no longer has any unreleased changes.</summary>
    private static async Task<bool> IsSettledAsync(StagedTable table, ReleaseStatus status, CancellationToken token)
    {
        try
        {
            return ReleaseView.Latest(status) is { State: State.Aborted, RollbackTo: 0 }
                && (await table.DiffAsync(new ReleaseDiffRequest(), token)).Changes.Count == 0;
        }
        catch (RegattaException)
        {
            return false;
        }
    }
}
