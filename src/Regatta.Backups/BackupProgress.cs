namespace Regatta.Backups;

/// <summary>A progress report of a backup operation, in bytes.</summary>
/// <param name="Table">The table that is being copied.</param>
/// <param name="Done">Bytes of it that are done.</param>
/// <param name="Total">Its bytes.</param>
public readonly record struct BackupProgress(string Table, long Done, long Total);
