namespace Regatta.Backups;

/// <param name="TotalBytes">Size of the table; when verifying, size of the whole backup.</param>
public readonly record struct BackupProgress(string Table, long DoneBytes, long TotalBytes);
