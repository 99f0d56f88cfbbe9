using System.Collections.Immutable;
using System.CommandLine;
using Grpc.Core;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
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
            "--tables", "TABLE,...", "Comma-separated list of tables to restore. Defaults to all tables in the backup.", defaultValue: "");
        ValueOption<string?> name = new("--as", "NAME", "Restore a single table under a different name.");
        ValueOption<ulong> bump = BumpRevision.Create();
        Flag replace = new("--replace",
            "Replace existing tables at every site, discarding all writes made to them since the backup. Prints a plan and asks for "
                + "confirmation.");
        Flag withoutAccess = new("--without-access-rules",
            "Do not restore access rules. If the site has no rules of its own, anyone will be able to read the restored tables.");
        Command command = new(
            "restore",
            "Restore tables from a backup to the leader site, which replicates them to its follower sites. If the site has no access "
                + "rules, the latest rules from any backup are restored first. Existing rules are never changed. Sessions and watches "
                + "treat a restored table as a new table.")
        {
            id, tables, name, replace, withoutAccess, bump,
        };
        place.AddTo(command);
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = place.Open(run);
            BackupSet backups = new(storage, run.Context.Clock);
            string[] names = CommaList.Split(run.Get(tables));
            BackupList all = await backups.ListAsync(token);
            StoredBackup backup = run.Get(id).Length > 0 ? await backups.FindAsync(run.Get(id), token) : Newest(all, names);
            ImmutableArray<BackedUpTable> chosen = Choose(backup, names);
            if (run.Get(name) is not null && chosen.Length != 1)
                throw CommandException.Usage(
                    $"--as requires a single table, but this restore includes {chosen.Length} tables", "name one with --tables");
            HashSet<string> present = [.. (await run.Client.Tables.ListAsync(token)).Tables.Select(static table => table.Name)];
            Step[] steps =
            [
                .. chosen.Select(table => new Step(table, run.Get(name) ?? table.Name, present.Contains(run.Get(name) ?? table.Name))),
            ];
            if (!run.Get(replace) && steps.FirstOrDefault(static step => step.Replaces) is { } taken)
                throw new CommandException(
                    ExitCode.Failed, $"cannot restore table {taken.Name}, because it already exists; nothing was changed",
                    "restore under another name with --as, or replace it with --replace");
            await CheckAsync(run, backups, steps.Where(step => step.Replaces && HasDraftOrRing(present, step.Name)), token);
            // Always use the newest access rules. An older backup may contain rights and tokens that have since been revoked.
            RestoreAccessResponse access =
                await RestoreAccessAsync(run, run.Get(withoutAccess) ? null : all.NewestRules, isDryRun: true, token);
            StoredBackup? rules = access.Installed ? all.NewestRules : null;
            string[] caveats = [.. Caveats(all, backup, chosen, isWhole: names.Length == 0), .. access.Notes];
            if (run.Get(replace) || confirmation.IsDryRun(run))
            {
                if (!await confirmation.ConfirmAsync(run, await PlanAsync(run, backup, caveats, rules, steps, token), "replace", token))
                    return;
            }
            else if (caveats.Length > 0)
            {
                run.Warn(string.Join("; ", caveats), "run `regatta backup list` to see what each backup contains");
            }

            rules ??= access.RevokesKeys ? all.NewestRules : null;
            bool hasInstalled = (await RestoreAccessAsync(run, rules, isDryRun: false, token)).Installed;
            if (hasInstalled)
                run.Warn($"{AccessOf(rules!)} are installed", "see `regatta access list` and `regatta limit list site-tables`");
            await RestoreAsync(run, backups, backup, steps, run.Get(bump), hasInstalled, token);
            if (names.Length == 0 && run.Get(name) is null)
                await RestoredQuotas.InstallAsync(run, backup, token);
        });
    }

    private static StoredBackup Newest(BackupList all, string[] names) =>
        all.Certain(names switch
        {
            [] => all.NewestFirst(static backup => backup.IsComplete).FirstOrDefault(),
            [var name] => all.Copies()[name].FirstOrDefault().Backup,
            _ => all.NewestFirst(backup => !names.Except(backup.Tables.Select(static table => table.Name)).Any()).FirstOrDefault(),
        })
        ?? throw new CommandException(
            ExitCode.Failed, names.Length == 0 ? "there is no complete backup" : $"no backup has {string.Join(" and ", names)}",
            "run `regatta backup list` to see what each backup contains, then choose with --tables or --backup");

    private static bool HasDraftOrRing(HashSet<string> tables, string name) =>
        tables.Any(other => other.StartsWith(name + '@', StringComparison.Ordinal));

    /// <summary>
    /// Does a dry run of each table's replacement, so that the command fails before changing anything if the site would refuse one of them.
    /// </summary>
    private static async Task CheckAsync(Invocation run, BackupSet backups, IEnumerable<Step> steps, CancellationToken token)
    {
        RestoreCall call = (table, read, cancelled) => run.Client.Backups.RestoreAsync(new(table) { DryRun = true }, read, cancelled);
        foreach (Step step in steps)
        {
            await BackupProgressDisplay.ShowAsync(run.Context, progress =>
                backups.RestoreAsync(call, step.Table, step.Name, replaces: true, progress, token));
        }
    }

    /// <summary>Returns warnings about data or access rules that the chosen backup may be missing.</summary>
    /// <param name="isWhole">True if the operator named no tables, and so expects to restore all of them.</param>
    private static IEnumerable<string> Caveats(BackupList all, StoredBackup backup, ImmutableArray<BackedUpTable> chosen, bool isWhole)
    {
        ILookup<string, (StoredBackup Backup, BackedUpTable Table)> copies = all.Copies();
        foreach (IGrouping<string, string> newer in chosen
            .SelectMany(table => copies[table.Name].Take(1).Where(copy => copy.Table.IsNewerThan(table)))
            .GroupBy(static copy => copy.Backup.Id, static copy => copy.Table.Name))
            yield return $"backup {newer.Key} has a newer copy of table {string.Join(", ", newer)}";
        foreach (UnreadableBackup other in all.UnreadableAfter(backup))
            yield return $"backup {other.Id} cannot be read, and may have newer data or access rules";
        if (isWhole && !backup.Manifest.IsComplete)
            yield return BackupPlace.Incompleteness(backup) ?? $"backup {backup.Id} is partial, and may lack tables";
        if (isWhole && all.NewestFirst(static other => other.AnyCatalogue is not null).FirstOrDefault() is { } newest
            && newest.Id != backup.Id && BackupPlace.Incompleteness(newest) is { } incomplete)
            yield return "the newer " + incomplete;
        if (all.NewestRules is null)
            yield return "no backup here records access rules: unless this site has rules, everybody can read the tables";
    }

    private static string AccessOf(StoredBackup backup) =>
        $"the {(backup.Manifest.AnyCatalogue!.Rules.IsEmpty ? "sites and table limits" : "access rules and tokens")} of backup {backup.Id}";

    /// <summary>Installs the backup's access rules, table limits and joined sites, unless the site has its own.</summary>
    private static async Task<RestoreAccessResponse> RestoreAccessAsync(
        Invocation run, StoredBackup? backup, bool isDryRun, CancellationToken token)
    {
        AccessCopy? copy = backup?.Manifest.AnyCatalogue?.Access();
        if (copy is null or { Rules.Count: 0, Placements.Count: 0, Invitations.Count: 0 })
            return new();
        try
        {
            return await run.Client.Backups.RestoreAccessAsync(new() { Access = copy, DryRun = isDryRun }, token);
        }
        catch (RegattaException e) when (e.Status == StatusCode.InvalidArgument && copy.Rules.Count == 0 && isDryRun)
        {
            return new() { Notes = { "the node runs an older version, which does not restore joined sites and their table limits" } };
        }
        catch (RegattaException e) when (e.Status == StatusCode.PermissionDenied)
        {
            // A site without rules allows everything, so this site already has rules and there is nothing to install. Continue, because the
            // caller may still restore the tables that it administers.
            return new();
        }
    }

    private static ImmutableArray<BackedUpTable> Choose(StoredBackup backup, string[] names)
    {
        if (names.Except(backup.Manifest.Tables.Select(static table => table.Name)).ToArray() is [var missing, ..])
            throw new CommandException(
                ExitCode.Failed, $"backup {backup.Id} has no table {missing}",
                "run `regatta backup list` to see what each backup contains");
        return names.Length == 0 ? backup.Manifest.Tables : [.. backup.Manifest.Tables.Where(table => names.Contains(table.Name))];
    }

    /// <summary>Describes the planned restore for the operator to confirm.</summary>
    /// <param name="rules">The backup from which the access rules will be restored, if any.</param>
    private static async Task<List<string>> PlanAsync(
        Invocation run, StoredBackup backup, string[] caveats, StoredBackup? rules, Step[] steps, CancellationToken token)
    {
        TimeSpan age = run.Context.Clock.GetUtcNow() - backup.Manifest.AsOf;
        List<string> plan =
        [
            $"restore backup {backup.Id}, whose data is "
                + (BackupPlace.DataTime(backup) is { } time ? $"of {time}, {age.TotalMinutes:0} min ago" : "of unknown age"),
            .. caveats,
        ];
        if (rules is not null)
            plan.Add($"first install {AccessOf(rules)}: this site has no rules");
        foreach (Step step in steps)
            plan.Add(step.Replaces
                ? $"replace table {step.Name}, which has "
                    + $"{await KeyCount.ReadAsync(run, step.Name, KeySelection.All, Protocol.V1.Consistency.Site, token)}, "
                    + $"by the backup's revision {step.Table.Revision}, at every site"
                : $"create table {step.Name} from the backup's revision {step.Table.Revision}");
        if (steps.Any(static step => step.Replaces))
            plan.Add("writes made since the backup will be lost; to save them, run `regatta backup create` first");
        return plan;
    }

    /// <summary>Restores the tables one at a time, and prints those that were restored.</summary>
    /// <param name="hasChanged">
    /// True if this command has already installed access rules. The exit code of a failure must then not imply that nothing was changed.
    /// </param>
    private static async Task RestoreAsync(
        Invocation run, BackupSet backups, StoredBackup backup, Step[] steps, ulong bump, bool hasChanged, CancellationToken token)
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
        catch (Exception e) when (steps.Length > 1 || hasChanged)
        {
            throw Stopped(ErrorReport.Describe(e, token), backup, [.. steps.Select(static step => step.Name)], rows.Count, hasChanged);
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
    private static CommandException Stopped(
        (int Code, string Message, string Hint) failure, StoredBackup backup, string[] names, int done, bool hasChanged)
    {
        bool isUnchanged = failure.Code is ExitCode.Failed or ExitCode.Usage or ExitCode.Unreachable;
        string[] left = names[(failure.Code == ExitCode.Applied ? done + 1 : done)..];
        string state = $"restored: {List(names[..^left.Length])}; "
            + (isUnchanged || failure.Code == ExitCode.Applied
                ? $"not restored: {List(left)}"
                : $"unknown: {left[0]}; not restored: {List(left[1..])}");
        string next = left.Length == 0 ? "" : $"continue with --backup {backup.Id} --tables {string.Join(',', left)}";
        return new CommandException(
            isUnchanged && (done > 0 || hasChanged) ? ExitCode.Applied : failure.Code,
            $"the restore stopped ({state}). Table {names[done]}: {failure.Message}",
            string.Join("; ", ((string[])[failure.Hint, next]).Where(static part => part.Length > 0)));

        static string List(string[] tables) => tables.Length == 0 ? "none" : string.Join(", ", tables);
    }

    /// <summary>The restore of one table.</summary>
    /// <param name="Name">The table's name at the site.</param>
    /// <param name="Replaces">True if the table existed when the plan was made. A table created later is never replaced.</param>
    private sealed record Step(BackedUpTable Table, string Name, bool Replaces);
}
