using System.Collections.Immutable;
using System.CommandLine;
using Grpc.Core;
using Regatta.Backups;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class BackupRestoreCommand
{
    public static Command Create(CommonCliOptions common)
    {
        BackupLocationOptions location = new();
        Option<string> id = BackupLocationOptions.CreateBackupIdOption();
        ValueOption<string> tables = new(
            "--tables", "TABLE,...", "Comma-separated list of tables to restore. Defaults to all tables in the backup.", defaultValue: "");
        ValueOption<string?> name = new("--as", "NAME", "Restore a single table under a different name.");
        ValueOption<ulong> bump = BumpRevisionOption.Create();
        Flag replace = new("--replace",
            "Replace existing tables at every site, discarding all writes made to them since the backup. Prints a plan and asks for "
                + "confirmation.");
        Flag withoutAccess = new("--without-access-rules",
            "Do not restore access rules. If the site has no rules of its own, anyone will be able to read the restored tables.");
        Command command = new(
            "restore",
            "Restore tables from a backup to the leader site, which replicates them to its follower sites. If the site has no access "
                + "rules, or only those of `regatta site init`, the latest rules from any backup are restored first. Other rules are "
                + "never changed. Sessions and watches treat a restored table as a new table.")
        {
            id, tables, name, replace, withoutAccess, bump,
        };
        location.AddTo(command);
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            using IBackupStorage storage = location.OpenStorage(run);
            BackupRepository backups = new(storage, run.Context.Clock);
            string[] names = CommaList.Split(run.Get(tables));
            BackupList backupList = await backups.ListAsync(token);
            StoredBackup backup;
            if (run.Get(id).Length > 0)
                backup = await backups.FindAsync(run.Get(id), token);
            else
                backup = FindNewestBackup(backupList, names);

            ImmutableArray<BackedUpTable> selectedTables = SelectTables(backup, names);
            if (run.Get(name) is not null && selectedTables.Length != 1)
                throw CommandException.UsageError(
                    $"--as requires a single table, but this restore includes {selectedTables.Length} tables", "name one with --tables");
            HashSet<string> existingTables = [.. (await run.Client.Tables.ListAsync(token)).Tables.Select(static table => table.Name)];
            PlannedTableRestore[] steps =
            [
                .. selectedTables.Select(table =>
                    new PlannedTableRestore(table, run.Get(name) ?? table.Name, existingTables.Contains(run.Get(name) ?? table.Name))),
            ];
            if (!run.Get(replace) && steps.FirstOrDefault(static step => step.ReplacesExisting) is { } conflict)
                throw new CommandException(
                    ExitCode.Failed, $"cannot restore table {conflict.TargetName}, because it already exists; nothing was changed",
                    "restore under another name with --as, or replace it with --replace");
            IEnumerable<PlannedTableRestore> checkedSteps = steps.Where(
                step => confirmation.IsDryRun(run) || (step.ReplacesExisting && HasDraftOrRingTable(existingTables, step.TargetName)));
            await DryRunAsync(run, backups, checkedSteps, run.Get(bump), token);
            // Always use the newest access rules. An older backup may contain rights and tokens that have since been revoked.
            RestoreAccessResponse access =
                await RestoreAccessAsync(run, run.Get(withoutAccess) ? null : backupList.WithNewestAccessRules, isDryRun: true, token);
            StoredBackup? rulesBackup = access.Installed ? backupList.WithNewestAccessRules : null;
            if (!run.Get(withoutAccess) && rulesBackup?.Manifest.AnyCatalogue?.Rules is not [_, ..])
                await ThrowIfTablesWouldBeOpenAsync(run, backup, selectedTables, token);
            string[] warnings = [.. GetWarnings(backupList, backup, selectedTables, restoresAll: names.Length == 0), .. access.Notes];
            if (run.Get(replace) || confirmation.IsDryRun(run))
            {
                if (!await confirmation.ConfirmAsync(
                    run, await PlanAsync(run, backup, warnings, rulesBackup, steps, token), "replace", token))
                {
                    string? damage = await ProgressDisplay.RunAsync(
                        run.Context, static () => "checking the backup's files", () => backups.FindDamagedFileAsync(selectedTables, token));
                    if (damage is not null)
                        throw new CommandException(ExitCode.Failed, damage, "choose another backup with --backup");
                    return;
                }
            }
            else if (warnings.Length > 0)
            {
                run.Warn(string.Join("; ", warnings), "run `regatta backup list` to see what each backup contains");
            }

            rulesBackup ??= access.RevokesKeys ? backupList.WithNewestAccessRules : null;
            bool hasInstalled = (await RestoreAccessAsync(run, rulesBackup, isDryRun: false, token)).Installed;
            if (hasInstalled)
                run.Warn($"{DescribeAccess(rulesBackup!)} are installed", "see `regatta access list` and `regatta limit list site-tables`");
            await RestoreAsync(run, backups, backup, steps, run.Get(bump), hasInstalled, token);
            if (names.Length == 0 && run.Get(name) is null)
                await QuotaRestore.RunAsync(run, backup, token);
        });
    }

    private static StoredBackup FindNewestBackup(BackupList backupList, string[] names) =>
        backupList.EnsureNoNewerUnreadable(names switch
        {
            [] => backupList.NewestFirst(static backup => backup.IsComplete).FirstOrDefault(),
            [var name] => backupList.GetCopiesByTable()[name].FirstOrDefault().Backup,
            _ => backupList.NewestFirst(backup => !names.Except(backup.Tables.Select(static table => table.Name)).Any()).FirstOrDefault(),
        })
        ?? throw new CommandException(
            ExitCode.Failed, names.Length == 0 ? "there is no complete backup" : $"no backup has {string.Join(" and ", names)}",
            backupList.Readable is []
                ? "the location has no backups at all; check it"
                : "run `regatta backup list` to see what each backup contains, then choose with --tables or --backup");

    /// <summary>A backup of single tables lacks the rules that protected them. Call this if the restore installs no rules.</summary>
    private static async Task ThrowIfTablesWouldBeOpenAsync(
        CommandInvocation run, StoredBackup backup, ImmutableArray<BackedUpTable> selectedTables, CancellationToken token)
    {
        if (backup.Manifest.AnyCatalogue is not null || selectedTables.All(static table => table.WasOpen))
            return;
        if (await HasRulesAsync(run, token))
            return;
        throw new CommandException(
            ExitCode.Failed,
            $"backup {backup.Id} lacks its site's access rules, and this site has none, so everybody could read the tables; "
                + "nothing was changed",
            "first run `regatta access grant YOU '*' admin`, or repeat the command with --without-access-rules");
    }

    private static async Task<bool> HasRulesAsync(CommandInvocation run, CancellationToken token)
    {
        try
        {
            return (await run.Client.Access.ListAsync(token)).Rules.Count > 0;
        }
        catch (RegattaException e) when (e.Status is StatusCode.PermissionDenied or StatusCode.Unauthenticated)
        {
            return true;
        }
    }

    private static bool HasDraftOrRingTable(HashSet<string> tables, string name) =>
        tables.Any(other => other.StartsWith(name + '@', StringComparison.Ordinal));

    /// <summary>
    /// Does a dry run of each table's restore, so that the command fails before changing anything if the site would refuse one of them.
    /// </summary>
    private static async Task DryRunAsync(
        CommandInvocation run, BackupRepository backups, IEnumerable<PlannedTableRestore> steps, ulong bump, CancellationToken token)
    {
        RestoreCall call = (table, read, callToken) =>
            run.Client.Backups.RestoreAsync(new(table) { DryRun = true, BumpRevision = bump }, read, callToken);
        foreach (PlannedTableRestore step in steps)
        {
            await BackupProgressDisplay.ShowAsync(run.Context, progress =>
                backups.RestoreAsync(call, step.Table, step.TargetName, step.ReplacesExisting, progress, token));
        }
    }

    /// <summary>Returns warnings about data or access rules that the chosen backup may be missing.</summary>
    /// <param name="restoresAll">True if the operator named no tables, and so expects to restore all of them.</param>
    private static IEnumerable<string> GetWarnings(
        BackupList backupList, StoredBackup backup, ImmutableArray<BackedUpTable> selectedTables, bool restoresAll)
    {
        ILookup<string, (StoredBackup Backup, BackedUpTable Table)> copies = backupList.GetCopiesByTable();
        foreach (IGrouping<string, string> newer in selectedTables
            .SelectMany(table => copies[table.Name].Take(1).Where(copy => copy.Table.IsNewerThan(table)))
            .GroupBy(static copy => copy.Backup.Id, static copy => copy.Table.Name))
            yield return $"backup {newer.Key} has a newer copy of table {string.Join(", ", newer)}";
        foreach (UnreadableBackup other in backupList.GetUnreadableAfter(backup))
            yield return $"backup {other.Id} cannot be read, and may have newer data or access rules";
        if (restoresAll && !backup.Manifest.IsComplete)
            yield return BackupLocationOptions.DescribeMissingTables(backup) ?? $"backup {backup.Id} is partial, and may lack tables";
        if (restoresAll && backupList.NewestFirst(static other => other.AnyCatalogue is not null).FirstOrDefault() is { } newest
            && newest.Id != backup.Id && BackupLocationOptions.DescribeMissingTables(newest) is { } warning)
            yield return "the newer " + warning;
        if (backupList.WithNewestAccessRules is null)
            yield return "no backup here records access rules: unless this site has rules, everybody can read the tables";
    }

    private static string DescribeAccess(StoredBackup backup) =>
        $"the {(backup.Manifest.AnyCatalogue!.Rules.IsEmpty ? "sites and table limits" : "access rules and tokens")} of backup {backup.Id}";

    /// <summary>Installs the backup's access rules, table limits and joined sites, unless the site has its own.</summary>
    private static async Task<RestoreAccessResponse> RestoreAccessAsync(
        CommandInvocation run, StoredBackup? backup, bool isDryRun, CancellationToken token)
    {
        AccessCopy? copy = backup?.Manifest.AnyCatalogue?.ToAccessCopy();
        if (copy is null or { Rules.Count: 0, Placements.Count: 0, Invitations.Count: 0 })
            return new();
        try
        {
            return await run.Client.Backups.RestoreAccessAsync(new() { Access = copy, DryRun = isDryRun }, token);
        }
        catch (RegattaException e) when (e.Status == StatusCode.PermissionDenied)
        {
            // A site without rules allows everything, so this site already has rules and there is nothing to install. Continue, because the
            // caller may still restore the tables that it administers.
            return new();
        }
    }

    private static ImmutableArray<BackedUpTable> SelectTables(StoredBackup backup, string[] names)
    {
        if (names.Except(backup.Manifest.Tables.Select(static table => table.Name)).ToArray() is [var missing, ..])
            throw new CommandException(
                ExitCode.Failed, $"backup {backup.Id} has no table {missing}",
                "run `regatta backup list` to see what each backup contains");
        return names.Length == 0 ? backup.Manifest.Tables : [.. backup.Manifest.Tables.Where(table => names.Contains(table.Name))];
    }

    private static async Task<List<string>> PlanAsync(
        CommandInvocation run, StoredBackup backup, string[] warnings, StoredBackup? rulesBackup, PlannedTableRestore[] steps,
        CancellationToken token)
    {
        TimeSpan age = run.Context.Clock.GetUtcNow() - backup.Manifest.AsOf;
        List<string> plan =
        [
            $"restore backup {backup.Id}, whose data is "
                + (BackupLocationOptions.FormatDataTime(backup) is { } time
                    ? $"of {time}, {age.TotalMinutes:0} min ago"
                    : "of unknown age"),
            .. warnings,
        ];
        if (rulesBackup is not null)
            plan.Add($"first install {DescribeAccess(rulesBackup)}: this site has no rules of its own");
        foreach (PlannedTableRestore step in steps)
            plan.Add(await DescribeStepAsync(run, step, token));
        if (steps.Any(static step => step.ReplacesExisting))
        {
            plan.Add("each table refuses writes until it is replaced; locks then wait until its old leases could have ended");
            // In the same place, the new backup would be the latest, and this command would restore that one.
            plan.Add("writes made since the backup will be lost; to save them, first make a backup in another place: "
                + $"`regatta backup create before-restore{run.SuggestedFlags.CurrentFlagsText}`");
        }

        return plan;
    }

    private static async Task<string> DescribeStepAsync(CommandInvocation run, PlannedTableRestore step, CancellationToken token)
    {
        if (!step.ReplacesExisting)
            return $"create table {step.TargetName} from the backup's revision {step.Table.Revision}";
        AffectedKeyCount keys =
            await AffectedKeyCount.ReadAsync(run, step.TargetName, KeySelection.All, Protocol.V1.Consistency.Site, token);
        return $"replace table {step.TargetName}, which has {keys}, by the backup's revision {step.Table.Revision}, at every site";
    }

    /// <summary>Restores the tables one at a time, and prints those that were restored.</summary>
    /// <param name="hasChanged">
    /// True if this command has already installed access rules. The exit code of a failure must then not imply that nothing was changed.
    /// </param>
    private static async Task RestoreAsync(
        CommandInvocation run, BackupRepository backups, StoredBackup backup, PlannedTableRestore[] steps, ulong bump, bool hasChanged,
        CancellationToken token)
    {
        string[] replaced = [.. steps.Where(static step => step.ReplacesExisting).Select(static step => step.TargetName)];
        List<object?[]> rows = [];
        try
        {
            await using KeptFreeze freeze = await KeptFreeze.BeginAsync(run, replaced, token);
            RestoreCall call = (table, read, callToken) => run.Client.Backups.RestoreAsync(
                new(table) { BumpRevision = bump, Freeze = freeze.Id },
                (part, readToken) => freeze.ReadInputAsync(() => read(part, readToken)), callToken);
            foreach (PlannedTableRestore step in steps)
            {
                RestoredTable restored = await BackupProgressDisplay.ShowAsync(run.Context, progress =>
                    backups.RestoreAsync(call, step.Table, step.TargetName, step.ReplacesExisting, progress, token));
                rows.Add([step.TargetName, restored.Revision, backup.Id]);
            }
        }
        catch (Exception e) when (steps.Length > 1 || hasChanged)
        {
            (int Code, string Message, string Hint) failure = CliErrorPrinter.Describe(e, token);
            if (e is BackupException { MessageWithoutTable: { } problem })
                failure.Message = problem;
            throw PartialRestoreError(failure, backup, [.. steps.Select(static step => step.TargetName)], rows.Count, hasChanged);
        }
        finally
        {
            if (rows.Count > 0 || steps.Length == 0)
                await run.PrintRowsAsync(["restored", "revision", "backup"], rows);
        }
    }

    /// <summary>
    /// Builds the error for a restore that failed partway. The message lists the tables that were restored. If the site has already been
    /// changed, an exit code that means "nothing was changed" is replaced with <c>ExitCode.Applied</c>.
    /// </summary>
    private static CommandException PartialRestoreError(
        (int Code, string Message, string Hint) failure, StoredBackup backup, string[] names, int restoredCount, bool hasChanged)
    {
        bool isUnchanged = failure.Code is ExitCode.Failed or ExitCode.Usage or ExitCode.Unreachable;
        string[] remaining = names[(failure.Code == ExitCode.Applied ? restoredCount + 1 : restoredCount)..];
        string state = $"restored: {FormatList(names[..^remaining.Length])}; "
            + (isUnchanged || failure.Code == ExitCode.Applied
                ? $"not restored: {FormatList(remaining)}"
                : $"unknown: {remaining[0]}; not restored: {FormatList(remaining[1..])}");
        string resumeHint = remaining.Length == 0 ? "" : $"continue with --backup {backup.Id} --tables {string.Join(',', remaining)}";
        return new CommandException(
            isUnchanged && (restoredCount > 0 || hasChanged) ? ExitCode.Applied : failure.Code,
            $"the restore stopped ({state}). Table {names[restoredCount]}: {failure.Message}",
            string.Join("; ", ((string[])[failure.Hint, resumeHint]).Where(static part => part.Length > 0)));

        static string FormatList(string[] tables) => tables.Length == 0 ? "none" : string.Join(", ", tables);
    }

    /// <param name="ReplacesExisting">True if the table existed when the plan was made. A table created later is never replaced.</param>
    private sealed record PlannedTableRestore(BackedUpTable Table, string TargetName, bool ReplacesExisting);
}
