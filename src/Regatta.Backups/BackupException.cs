namespace Regatta.Backups;

/// <summary>Thrown when a backup is missing, damaged or in an unsupported format. The message names the backup or file.</summary>
public sealed class BackupException(string message, Exception? cause = null) : Exception(message, cause)
{
    /// <summary>
    /// Whether the cause is a key mismatch rather than damage: the file has another encryption key, or only one of the file and the reader
    /// has a key.
    /// </summary>
    internal bool IsOfOtherKey { get; private init; }

    /// <summary>The backup is intact, but has another format version.</summary>
    internal bool IsOfOtherVersion { get; init; }

    internal static BackupException OtherKey(string message) => new(message) { IsOfOtherKey = true };
}
