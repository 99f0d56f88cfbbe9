namespace Regatta.Backups;

/// <summary>Decides which backups pruning keeps.</summary>
internal static class Retention
{
    /// <summary>
    /// Returns the ids of the backups to keep. These are the newest whole-site backups, the newest backups of each table that still exists,
    /// and the backup with the newest access rules. The most recently created backup is also kept, because the next backup is scheduled
    /// from its creation time.
    /// </summary>
    /// <param name="keep">The number of whole-site backups to keep, and also the number of backups to keep for each table.</param>
    public static HashSet<string> Kept(BackupList backups, int keep)
    {
        BackupManifest? site = backups.NewestFirst.FirstOrDefault(static backup => backup.Manifest.IsComplete)?.Manifest;
        HashSet<string> listed = [.. site?.Tables.Select(static table => table.Name) ?? []];
        IEnumerable<StoredBackup> copies = backups.Copies()
            // Skip deleted tables. A table counts as deleted if the newest whole-site backup lacks it, and all backups of the table are
            // older than that backup's data.
            .Where(table => site is null || listed.Contains(table.Key) || table.Any(copy => copy.Backup.Manifest.Created >= site.AsOf))
            .SelectMany(table => table.Take(keep), static (_, copy) => copy.Backup);
        IEnumerable<StoredBackup> complete = backups.NewestFirst.Where(static backup => backup.Manifest.IsComplete).Take(keep);
        StoredBackup?[] kept = [.. complete, .. copies, backups.NewestRules, .. backups.Counted.TakeLast(1)];
        return [.. kept.OfType<StoredBackup>().Select(static backup => backup.Id)];
    }
}
