using System.Collections.Immutable;
using System.CommandLine;
using System.Globalization;
using System.Runtime.CompilerServices;
using Regatta.Backups;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta backup</c>: creates, lists, verifies, restores and prunes backups.</summary>
internal static class BackupCommands
{
    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("backup", "Back up tables of a running site, at one revision each, and restore them.")
        {
            MakeCreate(common), MakeList(common), MakeVerify(common), MakeRestore(common), MakePrune(common),
        });

    private static Command MakeCreate(CommonOptions common)
    {
        Argument<string> place = MakePlace();
        ValueOption<string> tables = new(
            "--tables", "NAMES", "Tables to back up, separated by commas. When left out: all.", defaultValue: "");
        Command command = new("create",
            "Back up tables. Files that an earlier backup in the same place has are not sent again; so use the same node each time.")
            {
                place, tables,
            };
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = Open(run.Get(place), run.Context);
            CreatedBackup created = await ShowAsync(
                run.Context, progress => new BackupSet(storage, run.Context.Clock)
                    .CreateAsync(new SiteBackupSource(run.Client), CommaList.Split(run.Get(tables)), progress, token));
            await run.PrintFieldsAsync(("backup", created.Backup.Id), ("tables", created.Backup.Manifest.Tables.Length),
                ("bytes", created.Backup.Manifest.Bytes), ("sent_bytes", created.Sent));
        });
    }

    private static Command MakeList(CommonOptions common)
    {
        Argument<string> place = MakePlace();
        Command command = new("list", "List the tables of all backups, oldest first.") { place };
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = Open(run.Get(place), run.Context);
            List<string> problems = [];
            IReadOnlyList<StoredBackup> found = await new BackupSet(storage, run.Context.Clock).ListAsync(problems, token);
            await run.PrintRowsAsync(["backup", "table", "revision", "bytes"], found.SelectMany(
                static backup => backup.Manifest.Tables.Select(table => (object[])[backup.Id, table.Name, table.Revision, table.Bytes])));
            return problems.Count == 0
                ? ExitCode.Ok
                : throw new CommandException(
                    ExitCode.Failed, string.Join("; ", problems), "delete these files: such backups cannot be restored");
        });
    }

    private static Command MakeVerify(CommonOptions common)
    {
        Argument<string> place = MakePlace();
        Option<string> id = MakeId();
        Command command = new("verify", "Read all files of a backup and compare them with their hashes.") { place, id };
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = Open(run.Get(place), run.Context);
            BackupSet backups = new(storage, run.Context.Clock);
            StoredBackup backup = await backups.FindAsync(run.Get(id), token);
            IReadOnlyList<string> problems = await ShowAsync(run.Context, progress => backups.VerifyAsync(backup, progress, token));
            if (problems.Count > 0)
                throw new CommandException(ExitCode.Failed, $"backup {backup.Id}: {string.Join("; ", problems)}",
                    "delete these files: the next backup sends those that the tables still have again");
            await run.PrintFieldsAsync(("intact", backup.Id), ("bytes", backup.Manifest.Bytes));
        });
    }

    private static Command MakeRestore(CommonOptions common)
    {
        Argument<string> place = MakePlace();
        Option<string> id = MakeId();
        ValueOption<string> tables = new(
            "--tables", "NAMES", "Tables to restore, separated by commas. When left out: all of the backup.", defaultValue: "");
        ValueOption<string?> name = new("--as", "NAME", "Restore one table under another name.");
        Flag replace = new("--replace", "Replace tables that exist, at every site. What was written to them since the backup is lost.");
        Command command = new(
            "restore",
            "Restore tables from a backup, at the leader site; its follower sites get them from there. "
                + "A restored table is a new one for sessions and watches.")
        {
            place, id, tables, name, replace,
        };
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = Open(run.Get(place), run.Context);
            BackupSet backups = new(storage, run.Context.Clock);
            StoredBackup backup = await backups.FindAsync(run.Get(id), token);
            ImmutableArray<BackedUpTable> chosen = Choose(backup, CommaList.Split(run.Get(tables)));
            if (run.Get(name) is not null && chosen.Length != 1)
                throw CommandException.Usage($"--as is for one table, and {chosen.Length} are to be restored", "name one with --tables");
            List<object?[]> rows = [];
            foreach (BackedUpTable table in chosen)
            {
                string target = run.Get(name) ?? table.Name;
                RestoredTable restored = await ShowAsync(run.Context, progress =>
                    backups.RestoreAsync(run.Client.Backups.RestoreAsync, table, target, run.Get(replace), progress, token));
                rows.Add([target, restored.Revision, backup.Id]);
            }

            await run.PrintRowsAsync(["restored", "revision", "backup"], rows);
        });
    }

    private static Command MakePrune(CommonOptions common)
    {
        Argument<string> place = MakePlace();
        ValueOption<int> keep = new("--keep", "COUNT", "How many of the newest backups to keep.") { Required = true };
        keep.Validators.Add(static result =>
        {
            if (result.GetValueOrDefault<int>() < 1)
                result.AddError("--keep must be at least 1");
        });
        Command command = new("prune",
            "Delete old backups, and the files that only they had. Files younger than a day stay until the next time.") { place, keep };
        return common.Runs(command, async (run, token) =>
        {
            using IBackupStorage storage = Open(run.Get(place), run.Context);
            DeletedBackups deleted = await new BackupSet(storage, run.Context.Clock).DeleteAsync(run.Get(keep), onlyOfNodes: false, token);
            await run.PrintFieldsAsync(("deleted", deleted.Backups), ("bytes", deleted.Bytes));
        });
    }

    private static Positional<string> MakePlace() =>
        new("PLACE", "Where the backups are: a directory of this machine, or s3://BUCKET/PREFIX.");

    private static ValueOption<string> MakeId() =>
        new("--backup", "BACKUP", "The backup, as `regatta backup list` names it. When left out: the newest.", defaultValue: "");

    private static IBackupStorage Open(string place, CommandContext context) =>
        BackupStorage.Problem(place) is { } problem
            ? throw CommandException.Usage("PLACE " + problem, "")
            : BackupStorage.Open(place, context.Clock);

    private static ImmutableArray<BackedUpTable> Choose(StoredBackup backup, string[] names)
    {
        if (names.Except(backup.Manifest.Tables.Select(static table => table.Name)).ToArray() is [var missing, ..])
            throw new CommandException(
                ExitCode.Failed, $"backup {backup.Id} has no table {missing}", "`regatta backup list` shows what each backup has");
        return names.Length == 0 ? backup.Manifest.Tables : [.. backup.Manifest.Tables.Where(table => names.Contains(table.Name))];
    }

    /// <summary>Runs something long, with its progress on standard error if that is a terminal.</summary>
    private static Task<T> ShowAsync<T>(CommandContext context, Func<IProgress<BackupProgress>, Task<T>> run)
    {
        LatestProgress latest = new();
        return ProgressDisplay.RunAsync(context, LatestProgress.Scale, latest.Share, latest.Describe, () => run(latest));
    }

    /// <summary>Holds the latest progress report of a backup operation, for the progress bar to read. Thread-safe.</summary>
    private sealed class LatestProgress : IProgress<BackupProgress>
    {
        public const long Scale = 1000;

        private volatile StrongBox<BackupProgress> _latest = new();

        public void Report(BackupProgress value) => _latest = new(value);

        public long Share() => _latest.Value is { Total: > 0 } value ? value.Done * Scale / value.Total : 0;

        public string Describe() => _latest.Value is { Table: { } table } value
            ? string.Create(CultureInfo.InvariantCulture, $"{table}: {value.Done >> 20:N0} of {value.Total >> 20:N0} MiB")
            : "waiting for the node";
    }
}
