using System.CommandLine;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Server.Features.Backups;
using Regatta.Server.Operations.Recovery;

namespace Regatta.Cli.Commands;

internal static class BackupCommands
{
    private static readonly TimeSpan StalenessWarningThreshold = TimeSpan.FromMinutes(1);

    private static readonly string[] OutputColumns = ["backup", "table", "revision", "bytes", "staleness_ms", "complete", "data_time"];

    public static Command Create(CommonCliOptions common) =>
        common.WithClientOptions(new Command("backup",
            "Back up and restore the tables of a running site. Each table is captured at a single revision.")
        {
            BuildCreate(common), BuildList(common), BuildVerify(common), BackupRestoreCommand.Create(common), BuildPrune(common),
        });

    private static Command BuildCreate(CommonCliOptions common)
    {
        BackupLocationOptions location = new();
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
        location.AddTo(command);
        return common.SetAction(command, async (run, token) =>
        {
            using IBackupStorage storage = location.OpenStorage(run);
            using StoppedNodeDirectory? node = run.Get(directory) is { } path
                ? await StoppedNodeDirectory.OpenAsync(path, run.Context.Clock, token)
                : null;
            IBackupSource source = node is not null ? new OfflineBackupSource(node) : new SiteBackupSource(run.Client);
            CreatedBackup result = await BackupProgressDisplay.ShowAsync(
                run.Context, progress => new BackupRepository(storage, run.Context.Clock)
                    .CreateAsync(source, CommaList.Split(run.Get(tables)), progress, token));
            await run.PrintFieldsAsync(("backup", result.Backup.Id), ("tables", result.Backup.Manifest.Tables.Length),
                ("bytes", result.Backup.Manifest.Bytes), ("sent_bytes", result.UploadedBytes),
                ("complete", FormatIsComplete(result.Backup)), ("data_time", BackupLocationOptions.FormatDataTime(result.Backup)));
            foreach (string file in result.RepairedFiles)
                run.Warn($"{file} was damaged or unreadable, and was copied again", "check the storage, and verify older backups");
            if (node is null && result.Backup.Manifest.Created - result.Backup.Manifest.AsOf > StalenessWarningThreshold)
                run.Warn(
                    "the site is lagging or disconnected, so this backup may be missing recent "
                        + "writes", "see data_time, and `regatta status`");
            if (result.Loss is { } loss)
                throw new CommandException(ExitCode.Failed, loss);
        });
    }

    private static Command BuildList(CommonCliOptions common)
    {
        BackupLocationOptions location = new();
        Command command = new("list",
            "List all backups and their tables in order of creation. A backup contains every write made before its data time. A complete "
                + "backup includes all tables and the access rules.");
        location.AddTo(command);
        return common.SetAction(command, async (run, token) =>
        {
            using IBackupStorage storage = location.OpenStorage(run);
            BackupList backups = await new BackupRepository(storage, run.Context.Clock).ListAsync(token);
            await run.PrintRowsAsync(
                OutputColumns, backups.Readable.SelectMany(static backup => backup.Manifest.Tables, static object?[] (backup, table) =>
                [
                    backup.Id, table.Name, table.Revision, table.Bytes,
                    table.StalenessMs == BackedUpTable.UnknownStaleness ? null : table.StalenessMs, FormatIsComplete(backup),
                    BackupLocationOptions.FormatDataTime(backup),
                ]));
            foreach (StoredBackup emptyBackup in backups.Readable.Where(static backup => backup.Manifest.Tables is []))
                run.Warn($"backup {emptyBackup.Id} has no rows above, because the site had no tables when it was made");
            if (backups.Unreadable.Count != 0)
            {
                throw new CommandException(
                    ExitCode.Failed, string.Join("; ", backups.Unreadable.Select(static backup => backup.Problem)),
                    "these backups cannot be read with this build and key; "
                        + "if they are encrypted, pass their key with --encryption-key-file");
            }

            return ExitCode.Ok;
        });
    }

    private static Command BuildVerify(CommonCliOptions common)
    {
        BackupLocationOptions location = new();
        Option<string> id = BackupLocationOptions.CreateBackupIdOption();
        Command command = new("verify", "Check every file and block in a backup against its checksum.") { id };
        location.AddTo(command);
        return common.SetAction(command, async (run, token) =>
        {
            using IBackupStorage storage = location.OpenStorage(run);
            BackupRepository backups = new(storage, run.Context.Clock);
            StoredBackup? backup;
            if (run.Get(id).Length > 0)
                backup = await backups.FindAsync(run.Get(id), token);
            else
                backup = FindNewest(await backups.ListAsync(token));
            if (backup is null)
                throw new CommandException(ExitCode.Failed, "there are no backups to verify in this location", "check the location");

            IReadOnlyList<string> problems = await BackupProgressDisplay.ShowAsync(
                run.Context, progress => backups.VerifyAsync(backup, progress, token));
            if (problems.Count > 0)
                throw new CommandException(ExitCode.Failed, $"backup {backup.Id} failed verification: {string.Join("; ", problems)}",
                    "make a new backup, or choose an older one with --backup");
            if (BackupLocationOptions.DescribeMissingTables(backup) is { } warning)
                run.Warn(warning, "run `regatta backup list` to see what each backup contains");
            await run.PrintFieldsAsync(("intact", backup.Id), ("bytes", backup.Manifest.Bytes));
        });
    }

    /// <summary>Returns the newest backup that covers all tables. If there is none, returns the newest backup of any kind.</summary>
    private static StoredBackup? FindNewest(BackupList backups) => backups.EnsureNoNewerUnreadable(
        backups.NewestFirst(static backup => backup.IsComplete).Concat(backups.NewestFirst(static _ => true)).FirstOrDefault());

    private static Command BuildPrune(CommonCliOptions common)
    {
        BackupLocationOptions location = new();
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
        location.AddTo(command);
        return common.SetAction(command, async (run, token) =>
        {
            using IBackupStorage storage = location.OpenStorage(run);
            BackupPruneResult result =
                await new BackupRepository(storage, run.Context.Clock).PruneAsync(run.Get(keep), scheduledOnly: false, token);
            await run.PrintFieldsAsync(("deleted", result.DeletedBackupCount), ("bytes", result.FreedBytes));
            foreach (string problem in result.KeptBackupWarnings)
                run.Warn(problem, "make a new backup");
        });
    }

    private static string FormatIsComplete(StoredBackup backup) => backup.Manifest.IsComplete ? "yes" : "no";
}
