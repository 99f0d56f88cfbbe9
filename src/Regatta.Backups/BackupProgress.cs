namespace Regatta.Backups;

/// <summary>A progress report of a backup operation, in bytes.</summary>
/// <param name="Table">The table that is being backed up, restored or verified.</param>
/// <param name="DoneBytes">Bytes processed so far, out of <c>TotalBytes</c>.</param>
/// <param name="TotalBytes">Size of the table; when verifying, size of the whole backup.</param>
public readonly record struct BackupProgress(string Table, long DoneBytes, long TotalBytes);
