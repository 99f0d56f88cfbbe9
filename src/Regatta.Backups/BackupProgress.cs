namespace Regatta.Backups;

/// <summary>A progress report of a backup operation, in bytes.</summary>
/// <param name="Table">The table that is being backed up, restored or verified.</param>
/// <param name="Done">Bytes processed so far, out of <c>Total</c>.</param>
/// <param name="Total">Size of the table; when verifying, size of the whole backup.</param>
public readonly record struct BackupProgress(string Table, long Done, long Total);
