using System.CommandLine;
using Regatta.Cli.Health;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

internal static class ReleaseStartCommands
{
    public static Command BuildStart(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        Flag overrideGuards = new("--override-guards", "Start even if the changes violate guards. The release records which ones.");
        Flag insist = new("--insist", "Start even if this repeats all changes of a release that was aborted or rolled back.");
        Command command = new("start",
            "Release the draft's changes to the first ring. Shows them and asks for confirmation. Releases nothing if the draft changes "
                + "in the meantime. Exits with 1 if the release is refused, even with --dry-run.")
        {
            name, overrideGuards, insist, common.WriteMessageOption, common.ShowValuesFlag,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            ReleaseStatus status =
                await (confirmation.IsDryRun(run) ? table.GetStatusAsync(token) : table.RequireNoActiveReleaseAsync(token));
            StartReleaseRequest request = new() { OverrideGuards = run.Get(overrideGuards), Insist = run.Get(insist) };
            ReleaseChanges diff = await table.DiffAsync(new ReleaseDiffRequest { CheckStart = request }, token);
            if (diff.Changes.Count == 0)
            {
                string problem = string.Join("\n  ", diff.UserNotices.Prepend("nothing to release"));
                throw new CommandException(ExitCode.Failed, problem, $"write your changes to {table.DraftTableName} first");
            }

            request.DraftRevision = diff.FirstPage.DraftRevision;
            ReleasePreflight preflight = new(diff.FirstPage, request, confirmation.IsDryRun(run));
            CommandException? error = table.GetInProgressError(status) ?? preflight.GetError(static option => $"add {option}");
            bool isConfirmed = await table.ShowAndConfirmAsync(
                confirmation, status, diff.Changes, diff.UserNotices.Concat(preflight.UserNotices), prompt: error is null, token);
            if (error is not null)
                throw error;
            if (isConfirmed)
                await table.PrintAsync(await table.StartReleaseAsync(request, token));
        });
    }

    public static Command BuildRollback(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        ValueOption<long?> to = new("--to", "ID", "One of the last ten completed releases. Default: the one before the latest.");
        Flag now = new("--now", "Reach all rings at once. Such a rollback waits for no evidence or approval.");
        Command command = new("rollback",
            "Undo the last completed release, ring by ring, and abort any release in progress. Shows the changes and asks for "
                + "confirmation. Needs no evidence, and is safe to repeat. Hotfixes stay, and the draft does not change.")
        {
            name, to, now, common.WriteMessageOption, common.ShowValuesFlag,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            ReleaseChanges diff = await table.DiffAsync(new ReleaseDiffRequest { RollbackTo = run.Get(to) ?? 0 }, token);
            ReleaseStatus status = await table.GetStatusAsync(token);
            // Name the release to roll back to explicitly. The default, the release before the latest, can change while the user reviews
            // the plan.
            RollbackRequest request = new() { Table = table.TableName, To = diff.FirstPage.RollbackTo, Now = run.Get(now) };
            List<string> notes = [];
            if (diff.Changes.Count > 0)
            {
                notes.Add($"roll back to release {status.NameOf(request.To)}{(request.Now ? ", in all rings at once" : "")}");
            }
            else
            {
                notes.Add($"nothing to roll back: the table has the content of release {status.NameOf(request.To)}, apart from hotfixes; "
                    + "--to selects an earlier release");
            }

            if (status.Release != 0 && ReleaseSummary.GetLatestRelease(status).RollbackTo == 0)
                notes.Add($"warning: this aborts release {status.NameOf(status.Release)}; "
                    + $"to take back only that one, use `{table.FormatCommand("abort")}`");
            if (await table.ShowAndConfirmAsync(confirmation, status, diff.Changes, notes, prompt: true, token))
                await table.PrintAsync(await run.Client.Releases.RollbackAsync(request, token));
            else
                await run.CheckAsync(client => client.Releases.RollbackAsync(request, token));
        });
    }
}
