namespace Regatta.Backups;

/// <summary>Thrown when a backup is missing, damaged or in an unsupported format. The message names the backup or file.</summary>
public sealed class BackupException(string message, Exception? cause = null) : Exception(message, cause)
{
    /// <summary>The file may be intact, but was made with another key than the one in use; either of them may be none.</summary>
    internal bool IsOfOtherKey { get; private init; }

    /// <summary>The backup is intact, but has another format version.</summary>
    internal bool IsOfOtherVersion { get; init; }

    internal static BackupException OtherKey(string message) => new(message) { IsOfOtherKey = true };
}
