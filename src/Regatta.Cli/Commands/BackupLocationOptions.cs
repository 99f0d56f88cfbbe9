using System.CommandLine;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands;

internal sealed class BackupLocationOptions
{
    private readonly Positional<string> _locationArgument = new("PLACE", "Backup location: a local directory or s3://BUCKET/PREFIX.");

    private readonly ValueOption<string?> _encryptionKeyFileOption = new("--encryption-key-file", "FILE",
        "File containing the key that encrypts and authenticates backups in this location (32 random bytes, base64-encoded). Backups made "
            + "without this key are rejected.");

    public static ValueOption<string> CreateBackupIdOption() => new("--backup", "BACKUP",
        "Name of the backup, as shown by `regatta backup list`. Defaults to the complete backup with the newest data.", defaultValue: "");

    /// <summary>Formats the time up to which a backup contains all writes. Null if that time is unknown.</summary>
    public static string? FormatDataTime(StoredBackup backup)
    {
        if (!backup.Manifest.HasDataTime)
            return null;
        return ResultPrinter.FormatTime(backup.Manifest.AsOf);
    }

    public void AddTo(Command command)
    {
        command.Add(_locationArgument);
        command.Add(_encryptionKeyFileOption);
    }

    public IBackupStorage OpenStorage(CommandInvocation run)
    {
        if (BackupStorageFactory.ValidateLocation(run.Get(_locationArgument)) is { } problem)
            throw CommandException.UsageError("the backup location " + problem, "");
        return BackupStorageFactory.Open(run.Get(_locationArgument), run.Get(_encryptionKeyFileOption) ?? "", run.Context.Clock);
    }

    public static string? DescribeMissingTables(StoredBackup backup)
    {
        if (backup.Manifest.MissingTables is not [_, ..] missing)
            return null;
        return $"backup {backup.Id} is incomplete: it lacks the damaged table {string.Join(", ", missing)}";
    }
}
