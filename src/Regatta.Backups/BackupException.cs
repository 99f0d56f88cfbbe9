namespace Regatta.Backups;

/// <summary>Thrown when a backup is missing, damaged or in an unsupported format. The message names the backup or file.</summary>
public sealed class BackupException(string message, Exception? cause = null) : Exception(message, cause)
{
    /// <summary>For a caller that names the table itself. Null unless one of a table's files is missing or damaged.</summary>
    public string? MessageWithoutTable { get; init; }

    /// <summary>
    /// Whether the cause is an encryption key mismatch rather than damage. Either the key is wrong or missing, or a key was given for an
    /// unencrypted file.
    /// </summary>
    internal bool IsKeyMismatch { get; private init; }

    internal bool IsVersionMismatch { get; init; }

    internal static BackupException KeyMismatch(string message) => new(message) { IsKeyMismatch = true };
}
