using System.CommandLine;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Server.Operations.Recovery;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta backup</c>: creates, lists, verifies, restores and prunes backups.</summary>
internal static class BackupCommands
{
    private static readonly TimeSpan StaleAfter = TimeSpan.FromMinutes(1);

    private static readonly string[] Columns = ["backup", "table", "revision", "bytes", "staleness_ms", "complete", "data_time"];

    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("backup",
            "Back up and restore the tables of a running site. Each table is captured at a single revision.")
        {
            MakeCreate(common), MakeList(common), MakeVerify(common), BackupRestoreCommand.Create(common), MakePrune(common),
        });

    private static Command MakeCreate(CommonOptions common)
    {
        BackupPlace place = new();
        ValueOption<string> tables = new(
            "--tables", "TABLE,...", "Comma-separated list of tables to back up. Defaults to all tables and the access rules.",
            defaultValue: "");
        ValueOption<string?> directory = new(
            "--data-dir", "DIR",
            "Back up a stopped node's data directory instead of a running site. The backup's data time will be unknown.");
        Command command = new("create",
            "Back up tables. Files already stored by an earlier backup in the same location are skipped, so use the same node each time.")
            {
                tables, directory,
            };
        place.AddTo(command);
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = place.Open(run);
            using StoppedNode? node = run.Get(directory) is { } path ? await StoppedNode.OpenAsync(path, run.Context.Clock, token) : null;
            ITableSource source = node?.OpenTables() ?? new SiteBackupSource(run.Client);
            CreatedBackup created = await BackupProgressDisplay.ShowAsync(
                run.Context, progress => new BackupSet(storage, run.Context.Clock)
                    .CreateAsync(source, CommaList.Split(run.Get(tables)), progress, token));
            await run.PrintFieldsAsync(("backup", created.Backup.Id), ("tables", created.Backup.Manifest.Tables.Length),
                ("bytes", created.Backup.Manifest.Bytes), ("sent_bytes", created.Sent), ("complete", Complete(created.Backup)),
                ("data_time", BackupPlace.DataTime(created.Backup)));
            foreach (string file in created.Repaired)
                run.Warn($"{file} was damaged or unreadable, and was copied again", "check the storage, and verify older backups");
            if (node is null && created.Backup.Manifest.Created - created.Backup.Manifest.AsOf > StaleAfter)
                run.Warn(
                    "the site is lagging or disconnected, so this backup may be missing recent "
                        + "writes", "see data_time, and `regatta status`");
        });
    }

    private static Command MakeList(CommonOptions common)
    {
        BackupPlace place = new();
        Command command = new("list",
            "List all backups and their tables in order of creation. A backup contains every write made before its data time. A complete "
                + "backup includes all tables and the access rules.");
        place.AddTo(command);
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = place.Open(run);
            BackupList found = await new BackupSet(storage, run.Context.Clock).ListAsync(token);
            await run.PrintRowsAsync(Columns, found.All.SelectMany(static one => one.Manifest.Tables, static object?[] (backup, table) =>
            [
                backup.Id, table.Name, table.Revision, table.Bytes,
                table.StalenessMs == BackedUpTable.UnknownStaleness ? null : table.StalenessMs, Complete(backup),
                BackupPlace.DataTime(backup),
            ]));
            foreach (StoredBackup empty in found.All.Where(static one => one.Manifest.Tables is []))
                run.Warn($"backup {empty.Id} has no rows above, because the site had no tables when it was made");
            return found.Unreadable.Count == 0
                ? ExitCode.Ok
                : throw new CommandException(
                    ExitCode.Failed, string.Join("; ", found.Unreadable.Select(static backup => backup.Problem)),
                    "these backups cannot be restored with this build and key; delete them only if they are damaged");
        });
    }

    private static Command MakeVerify(CommonOptions common)
    {
        BackupPlace place = new();
        Option<string> id = BackupPlace.MakeId();
        Command command = new("verify", "Check every file and block in a backup against its checksum.") { id };
        place.AddTo(command);
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = place.Open(run);
            BackupSet backups = new(storage, run.Context.Clock);
            StoredBackup backup = run.Get(id).Length > 0
                ? await backups.FindAsync(run.Get(id), token)
                : Newest(await backups.ListAsync(token)) ?? throw new CommandException(
                    ExitCode.Failed, "there are no backups to verify in this location", "check the location");
            IReadOnlyList<string> problems = await BackupProgressDisplay.ShowAsync(
                run.Context, progress => backups.VerifyAsync(backup, progress, token));
            if (problems.Count > 0)
                throw new CommandException(ExitCode.Failed, $"backup {backup.Id} failed verification: {string.Join("; ", problems)}",
                    "make a new backup, or choose an older one with --backup");
            if (BackupPlace.Incompleteness(backup) is { } incomplete)
                run.Warn(incomplete, "run `regatta backup list` to see what each backup contains");
            await run.PrintFieldsAsync(("intact", backup.Id), ("bytes", backup.Manifest.Bytes));
        });
    }

    /// <summary>Returns the newest backup that covers all tables. If there is none, returns the newest backup of any kind.</summary>
    private static StoredBackup? Newest(BackupList backups) => backups.Certain(
        backups.NewestFirst(static backup => backup.IsComplete).Concat(backups.NewestFirst(static _ => true)).FirstOrDefault());

    private static Command MakePrune(CommonOptions common)
    {
        BackupPlace place = new();
        ValueOption<int> keep = new("--keep", "COUNT", "Number of complete backups, and of copies of each table, to keep.")
        {
            Required = true,
        };
        keep.Validators.Add(static result =>
        {
            if (result.Tokens is not [var count] || !int.TryParse(count.Value, out int number) || number < 1)
                result.AddError("--keep must be a number, at least 1");
        });
        Command command = new("prune",
            "Delete the backups with the oldest data, along with any files that no other backup uses. Always keeps the most recently "
                + "created backup, the latest access rules and the latest copy of each existing table. Files less than a day old are left "
                + "for a later run.") { keep };
        place.AddTo(command);
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = place.Open(run);
            DeletedBackups deleted = await new BackupSet(storage, run.Context.Clock).DeleteAsync(run.Get(keep), onlyOfNodes: false, token);
            await run.PrintFieldsAsync(("deleted", deleted.Backups), ("bytes", deleted.Bytes));
            foreach (string problem in deleted.Problems)
                run.Warn(problem, "make a new backup");
        });
    }

    private static string Complete(StoredBackup backup) => backup.Manifest.IsComplete ? "yes" : "no";
}
