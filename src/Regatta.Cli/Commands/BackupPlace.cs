using System.CommandLine;
using System.Globalization;
using Regatta.Backups;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands;

/// <summary>The arguments that give a backup command the location of the backups and their encryption key.</summary>
internal sealed class BackupPlace
{
    private readonly Positional<string> _place = new("PLACE", "Backup location: a local directory or s3://BUCKET/PREFIX.");

    private readonly ValueOption<string?> _key = new("--encryption-key-file", "FILE",
        "File containing the key that encrypts and authenticates backups in this location (32 random bytes, base64-encoded). Backups made "
            + "without this key are rejected.");

    public static ValueOption<string> MakeId() => new("--backup", "BACKUP",
        "Name of the backup, as shown by `regatta backup list`. Defaults to the complete backup with the newest data.", defaultValue: "");

    /// <summary>Formats the time up to which a backup contains all writes. Null if that time is unknown.</summary>
    public static string? DataTime(StoredBackup backup) => backup.Manifest.AsOf == DateTimeOffset.UnixEpoch
        ? null
        : backup.Manifest.AsOf.UtcDateTime.ToString("yyyy-MM-dd'T'HH:mm:ss'Z'", CultureInfo.InvariantCulture);

    public void AddTo(Command command)
    {
        command.Add(_place);
        command.Add(_key);
    }

    public IBackupStorage Open(Invocation run)
    {
        if (BackupStorage.Problem(run.Get(_place)) is { } problem)
            throw CommandException.Usage("the backup location " + problem, "");
        // Reject an empty file name, so that an unset variable in a script cannot silently turn encryption off.
        return run.Get(_key) is ""
            ? throw CommandException.Usage(
                $"{_key.Name} was given an empty file name; name the key file, or omit the option for unencrypted backups")
            : BackupStorage.Open(run.Get(_place), run.Get(_key) ?? "", run.Context.Clock);
    }

    /// <summary>Names the damaged tables that a backup has left out. Null if there are none.</summary>
    public static string? Incompleteness(StoredBackup backup) => backup.Manifest.MissingTables is [_, ..] missing
        ? $"backup {backup.Id} is incomplete: it lacks the damaged table {string.Join(", ", missing)}"
        : null;
}
