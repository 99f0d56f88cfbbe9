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
        IEnumerable<StoredBackup> copies = ExistingTables(backups).SelectMany(table => table.Take(keep), static (_, copy) => copy.Backup);
        IEnumerable<StoredBackup> complete = backups.NewestFirst(static backup => backup.IsComplete).Take(keep);
        StoredBackup?[] kept = [.. complete, .. copies, backups.NewestRules, .. backups.All.TakeLast(1)];
        return [.. kept.OfType<StoredBackup>().Select(static backup => backup.Id)];
    }

    /// <summary>Adds to <paramref name="kept"/> each backup that may hold the newest good copy of an existing table.</summary>
    /// <returns>The damage because of which backups were added.</returns>
    public static async Task<string[]> KeepLastGoodAsync(
        BackupList backups, HashSet<string> kept, BackupVerifier verifier, CancellationToken token)
    {
        List<string> problems = [];
        foreach (var copies in ExistingTables(backups))
        {
            foreach ((StoredBackup backup, BackedUpTable old) in copies.Where(copy => !kept.Contains(copy.Backup.Id)))
            {
                // Try the cheapest check first. The oldest successor shares the most files, so that pruning usually reads only as much as
                // one backup has written.
                IEnumerable<BackedUpTable> successors = copies.Where(copy => kept.Contains(copy.Backup.Id) && !old.IsNewerThan(copy.Table))
                    .Select(static copy => copy.Table).Reverse().OrderByDescending(static table => table.IsChecked);
                string? problem = null;
                foreach (BackedUpTable successor in successors)
                {
                    problem = await verifier.FindDamageAsync(successor, old, token);
                    if (problem is null)
                        break;
                }

                if (problem is not null)
                {
                    kept.Add(backup.Id);
                    problems.Add($"backup {backup.Id} is kept, because no newer copy passes its check ({problem})");
                }
            }
        }

        return [.. problems];
    }

    /// <summary>
    /// Returns the copies of each table that is not deleted, newest first. A table counts as deleted if the newest whole-site backup lacks
    /// it, and all backups of the table are older than that backup's data.
    /// </summary>
    private static IEnumerable<IGrouping<string, (StoredBackup Backup, BackedUpTable Table)>> ExistingTables(BackupList backups)
    {
        BackupManifest? site = backups.NewestFirst(static backup => backup.IsComplete).FirstOrDefault()?.Manifest;
        HashSet<string> listed = [.. site?.Tables.Select(static table => table.Name) ?? []];
        return backups.Copies().Where(table =>
            site is null || listed.Contains(table.Key) || table.Any(copy => copy.Backup.Manifest.Order >= site.Order - site.Staleness));
    }
}
