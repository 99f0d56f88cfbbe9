namespace Regatta.Backups;

/// <summary>Decides which backups pruning keeps.</summary>
internal static class Retention
{
    /// <summary>
    /// The ids of the newest complete backups, of those with the newest copies of each table that still exists, and of the one that was
    /// made last: the schedule reads its time.
    /// </summary>
    /// <param name="backups">In the order in which they were made.</param>
    /// <param name="keep">How many complete backups, and how many copies of each table.</param>
    public static HashSet<string> Kept(IReadOnlyList<StoredBackup> backups, int keep)
    {
        StoredBackup[] newestFirst = [.. backups.Reverse().OrderByDescending(static backup => backup.Manifest.AsOf)];
        BackupManifest? site = newestFirst.FirstOrDefault(static backup => backup.Manifest.IsComplete == true)?.Manifest;
        HashSet<string> listed = [.. site?.Tables.Select(static table => table.Name) ?? []];
        IEnumerable<StoredBackup> copies = newestFirst
            .SelectMany(static backup => backup.Manifest.Tables, static (backup, table) => (Backup: backup, table.Name))
            .GroupBy(static copy => copy.Name, static copy => copy.Backup)
            // Only a complete backup with later data proves that a table was deleted.
            .Where(table => site is null || listed.Contains(table.Key) || table.Any(backup => backup.Manifest.Created >= site.AsOf))
            .SelectMany(table => table.Take(keep));
        IEnumerable<StoredBackup> complete = newestFirst.Where(static backup => backup.Manifest.CountsAsComplete).Take(keep);
        return [.. complete.Concat(copies).Concat(backups.TakeLast(1)).Select(static backup => backup.Id)];
    }
}
