using System.Collections.Immutable;
using System.CommandLine;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta backup restore</c>: creates or replaces tables from a backup, one after the other.</summary>
internal static class BackupRestoreCommand
{
    public static Command Create(CommonOptions common)
    {
        BackupPlace place = new();
        Option<string> id = BackupPlace.MakeId();
        ValueOption<string> tables = new(
            "--tables", "NAMES", "Tables to restore, separated by commas. When left out: all of the backup.", defaultValue: "");
        ValueOption<string?> name = new("--as", "NAME", "Restore one table under another name.");
        ValueOption<ulong> bump = BumpRevision.Create();
        Flag replace = new("--replace",
            "Replace tables that exist, at every site. What was written to them since the backup is lost. "
                + "Prints a plan and asks for confirmation.");
        Command command = new(
            "restore",
            "Restore tables from a backup, at the leader site; its follower sites get them from there. "
                + "A restored table is a new one for sessions and watches.")
        {
            id, tables, name, replace, bump,
        };
        place.AddTo(command);
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = place.Open(run);
            BackupSet backups = new(storage, run.Context.Clock);
            StoredBackup backup = await backups.FindAsync(run.Get(id), token);
            ImmutableArray<BackedUpTable> chosen = Choose(backup, CommaList.Split(run.Get(tables)));
            if (run.Get(name) is not null && chosen.Length != 1)
                throw CommandException.Usage($"--as is for one table, and {chosen.Length} are to be restored", "name one with --tables");
            HashSet<string> present = [.. (await run.Client.Tables.ListAsync(token)).Tables.Select(static table => table.Name)];
            Step[] steps =
            [
                .. chosen.Select(table => new Step(table, run.Get(name) ?? table.Name, present.Contains(run.Get(name) ?? table.Name))),
            ];
            if (!run.Get(replace) && steps.FirstOrDefault(static step => step.Replaces) is { } taken)
                throw new CommandException(ExitCode.Failed, $"table {taken.Name} exists, and nothing was changed",
                    "restore under another name with --as, or replace it with --replace");
            if ((run.Get(replace) || confirmation.IsDryRun(run))
                && !await confirmation.ConfirmAsync(run, await PlanAsync(run, backup, steps, token), "replace", token))
                return;
            await RestoreAsync(run, backups, backup, steps, run.Get(bump), token);
        });
    }

    private static ImmutableArray<BackedUpTable> Choose(StoredBackup backup, string[] names)
    {
        if (names.Except(backup.Manifest.Tables.Select(static table => table.Name)).ToArray() is [var missing, ..])
            throw new CommandException(
                ExitCode.Failed, $"backup {backup.Id} has no table {missing}", "`regatta backup list` shows what each backup has");
        return names.Length == 0 ? backup.Manifest.Tables : [.. backup.Manifest.Tables.Where(table => names.Contains(table.Name))];
    }

    private static async Task<List<string>> PlanAsync(Invocation run, StoredBackup backup, Step[] steps, CancellationToken token)
    {
        List<string> plan = [$"restore backup {backup.Id}"];
        foreach (Step step in steps)
            plan.Add(step.Replaces
                ? $"replace table {step.Name}, which has {await KeyCount.ReadAsync(run, step.Name, KeySelection.All, token)}, "
                    + $"by the backup's revision {step.Table.Revision}, at every site"
                : $"create table {step.Name} from the backup's revision {step.Table.Revision}");
        if (steps.Any(static step => step.Replaces))
            plan.Add("what was written since the backup is lost; `regatta backup create` saves it");
        return plan;
    }

    private static async Task RestoreAsync(
        Invocation run, BackupSet backups, StoredBackup backup, Step[] steps, ulong bump, CancellationToken token)
    {
        RestoreCall call = (table, read, cancelled) => run.Client.Backups.RestoreAsync(new(table) { BumpRevision = bump }, read, cancelled);
        List<object?[]> rows = [];
        try
        {
            foreach (Step step in steps)
            {
                RestoredTable restored = await BackupProgressDisplay.ShowAsync(run.Context, progress =>
                    backups.RestoreAsync(call, step.Table, step.Name, step.Replaces, progress, token));
                rows.Add([step.Name, restored.Revision, backup.Id]);
            }
        }
        catch (Exception e) when (steps.Length > 1)
        {
            throw Stopped(ErrorReport.Describe(e, token), backup, [.. steps.Select(static step => step.Name)], rows.Count);
        }
        finally
        {
            if (rows.Count > 0 || steps.Length == 0)
                await run.PrintRowsAsync(["restored", "revision", "backup"], rows);
        }
    }

    /// <summary>Says what a restore has done before it failed. The exit code promises "nothing was changed" only if that is true.</summary>
    private static CommandException Stopped((int Code, string Message, string Hint) failure, StoredBackup backup, string[] names, int done)
    {
        bool isUnchanged = failure.Code is ExitCode.Failed or ExitCode.Usage or ExitCode.Unreachable;
        string[] left = names[(failure.Code == ExitCode.Applied ? done + 1 : done)..];
        string state = $"restored: {List(names[..^left.Length])}; "
            + (isUnchanged || failure.Code == ExitCode.Applied
                ? $"not restored: {List(left)}"
                : $"unknown: {left[0]}; not restored: {List(left[1..])}");
        string next = left.Length == 0 ? "" : $"continue with --backup {backup.Id} --tables {string.Join(',', left)}";
        return new CommandException(
            isUnchanged && done > 0 ? ExitCode.Applied : failure.Code,
            $"the restore stopped ({state}). Table {names[done]}: {failure.Message}",
            string.Join("; ", ((string[])[failure.Hint, next]).Where(static part => part.Length > 0)));

        static string List(string[] tables) => tables.Length == 0 ? "none" : string.Join(", ", tables);
    }

    /// <summary>The restore of one table.</summary>
    /// <param name="Name">The table's name at the site.</param>
    /// <param name="Replaces">The site has such a table. One that is created after the plan is never replaced.</param>
    private sealed record Step(BackedUpTable Table, string Name, bool Replaces);
}
