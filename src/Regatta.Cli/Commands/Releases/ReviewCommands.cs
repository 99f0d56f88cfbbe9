using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary><c>regatta release diff</c>, <c>start</c> and <c>rollback</c>: the commands that show a release's changes.</summary>
internal static class ReviewCommands
{
    public static Command Diff(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        ValueOption<long?> release = new("--release", "ID", "Show the changes of this release instead. See `regatta release log`.");
        Command command = new("diff",
            "Show how the draft differs from the last completed release, and which guards it violates. With --output, lists only the keys.")
        {
            name, release,
        };
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            ReleaseChanges diff = await table.DiffAsync(run.Get(release) is { } id ? new() { Release = id } : new(), token);
            ChangeReport report = new(run, table.Keys, diff.Changes);
            await report.PrintAsync();
            foreach (string line in Violations(diff).Prepend(report.Summary))
                await run.Context.Error.WriteLineAsync(line);
        });
    }

    public static Command Start(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        Flag overrides = new("--override-guards", "Start even if the changes violate guards. The release records which ones.");
        Command command = new("start",
            "Release the draft's changes to the first ring. Shows them and asks for confirmation. Releases nothing if the draft changes "
                + "in the meantime. Exits with 1 if a guard is violated, even with --dry-run.") { name, overrides, common.Message };
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            ReleaseStatus status = await table.RequireIdleAsync(token);
            ReleaseChanges diff = await table.DiffAsync(new ReleaseDiffRequest(), token);
            if (diff.Changes.Count == 0)
                throw new CommandException(ExitCode.Failed, "nothing to release", $"write your changes to {table.Draft} first");
            bool isAllowed = diff.Violations.Count == 0 || run.Get(overrides);
            bool proceeds = await table.ReviewAsync(confirmation, status, diff.Changes, Violations(diff), ask: isAllowed, token);
            if (!isAllowed)
                throw new CommandException(ExitCode.Failed, "a guard refused the release", "fix the draft, or add --override-guards");
            if (proceeds)
                await table.PrintAsync(await table.StartAsync(diff.DraftRevision, run.Get(overrides), token));
        });
    }

    public static Command Rollback(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        ValueOption<long?> to = new("--to", "ID", "One of the last ten completed releases. Default: the one before the latest.");
        Command command = new("rollback",
            "Release an earlier release's content again, ring by ring. Shows the changes and asks for confirmation. Hotfixes stay, "
                + "and the draft does not change. To stop a release in progress, use `abort`.") { name, to, common.Message };
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            ReleaseStatus status = await table.RequireIdleAsync(token);
            // Name the target, because "the one before the latest" can change while the user reads.
            long target = run.Get(to)
                ?? status.Releases.LastOrDefault(one => one.State == Release.Types.State.Completed && one.Id < status.Stable)?.Id ?? 0;
            ReleaseChanges diff = await table.DiffAsync(new ReleaseDiffRequest { RollbackTo = target }, token);
            string[] notes = [$"roll back from release {status.Stable} to release {target}", .. Violations(diff)];
            if (await table.ReviewAsync(confirmation, status, diff.Changes, notes, ask: true, token))
                await table.PrintAsync(await run.Client.Releases.RollbackAsync(new() { Table = table.Name, To = target }, token));
        });
    }

    private static IEnumerable<string> Violations(ReleaseChanges diff) => diff.Violations.Select(static text => "guard violated: " + text);
}
