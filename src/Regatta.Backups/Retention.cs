namespace Regatta.Backups;

/// <summary>Decides which backups pruning keeps.</summary>
internal static class Retention
{
    /// <summary>
    /// The ids of the newest complete backups, of those with the newest copies of each table that still exists, of the one with the newest
    /// access rules, and of the one that was made last: the schedule reads its time.
    /// </summary>
    /// <param name="keep">How many complete backups, and how many copies of each table.</param>
    public static HashSet<string> Kept(BackupList backups, int keep)
    {
        BackupManifest? site = backups.NewestFirst.FirstOrDefault(static backup => backup.Manifest.IsComplete)?.Manifest;
        HashSet<string> listed = [.. site?.Tables.Select(static table => table.Name) ?? []];
        IEnumerable<StoredBackup> copies = backups.Copies()
            // Only a complete backup with later data proves that a table was deleted.
            .Where(table => site is null || listed.Contains(table.Key) || table.Any(copy => copy.Backup.Manifest.Created >= site.AsOf))
            .SelectMany(table => table.Take(keep), static (_, copy) => copy.Backup);
        IEnumerable<StoredBackup> complete = backups.NewestFirst.Where(static backup => backup.Manifest.IsComplete).Take(keep);
        StoredBackup?[] kept = [.. complete, .. copies, backups.NewestRules, .. backups.Counted.TakeLast(1)];
        return [.. kept.OfType<StoredBackup>().Select(static backup => backup.Id)];
    }
}
