using System.CommandLine;
using Regatta.Cli.Health;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Commands.Releases;

internal static class ReleaseStatusCommands
{
    public static Command BuildStatus(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        Flag watch = new("--watch",
            "Follow the latest release. Exits with 0 when it completes, 8 if it is stuck, or 1 if it is aborted, unless the draft "
                + "was already reset.", "-w");
        Command command = new("status", "Show the latest release: its rings and sites, the evidence, and what to do next.") { name, watch };
        return common.SetAction(command, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            ReleaseStatus status = await table.GetStatusAsync(token);
            bool shouldFollow = run.Get(watch) && !await IsAbortedAndResetAsync(table, status, token);
            await (shouldFollow
                ? new ReleaseProgressPoller(run, table).PrintProgressUntilDoneAsync(status, token)
                : table.PrintAsync(status));
        });
    }

    public static Command BuildLog(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        ValueOption<long?> release = new("--release", "ID", "Show what this release changes instead. With --output, lists only the keys.");
        Command command = new("log", "Show the last 100 steps of a table's releases, oldest first: who took them, when and why.")
        {
            name, release,
        };
        return common.SetAction(command, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            if (run.Get(release) is not { } id)
            {
                ReleaseStatus status = await table.GetStatusAsync(token);
                bool isForPeople = run.GetFormat(OutputFormat.Table) == OutputFormat.Table;
                await run.PrintRowsAsync(
                    ["time", "release", "event", "ring", "author", "message"],
                    status.Log.Select(entry => ToRow(entry, isForPeople ? status.NameOf(entry.Release) : entry.Release)));
                return;
            }

            ReleaseChanges diff = await table.DiffAsync(new ReleaseDiffRequest { Release = id }, token);
            KeyDiffReport report = new(run, table.RootFolder, diff.Changes);
            await report.PrintAsync();
            foreach (string line in diff.UserNotices.Prepend(report.ChangeCountsText))
                run.Context.StandardError.WriteLine(line);
        });
    }

    private static object?[] ToRow(ReleaseEvent entry, object release) =>
    [
        ResultPrinter.FormatTime(DateTimeOffset.FromUnixTimeMilliseconds(entry.TimeMs)), entry.Release > 0 ? release : null,
        StateNames.ToSnakeCase(entry.Kind), ResultPrinter.NullIfEmpty(entry.Ring),
        entry.HasAuthor ? ResultPrinter.NullIfEmpty(entry.Author) : "(automatic)",
        ResultPrinter.NullIfEmpty(entry.Message),
    ];

    private static async Task<bool> IsAbortedAndResetAsync(TableReleaseClient table, ReleaseStatus status, CancellationToken token)
    {
        try
        {
            return ReleaseSummary.GetLatestRelease(status) is { State: State.Aborted, RollbackTo: 0 }
                && (await table.DiffAsync(new ReleaseDiffRequest(), token)).Changes.Count == 0;
        }
        catch (RegattaException)
        {
            return false;
        }
    }
}
