namespace Regatta.Backups;

/// <summary>Thrown when a backup is missing, damaged or in an unsupported format. The message names the backup or file.</summary>
public sealed class BackupException(string message, Exception? cause = null) : Exception(message, cause);
