namespace Regatta.Backups;

internal static class BackupRetentionPolicy
{
    /// <summary>
    /// Returns the ids of the backups to keep. These are the newest whole-site backups, the newest backups of each table that still exists,
    /// and the backup with the newest access rules. The most recently created backup is also kept, because the next backup is scheduled
    /// from its creation time.
    /// </summary>
    /// <param name="keepCount">The number of whole-site backups to keep, and also the number of backups to keep for each table.</param>
    public static HashSet<string> SelectIdsToKeep(BackupList backups, int keepCount)
    {
        IEnumerable<StoredBackup> copies =
            GetLiveTableCopies(backups).SelectMany(table => table.Take(keepCount), static (_, copy) => copy.Backup);
        IEnumerable<StoredBackup> complete = backups.NewestFirst(static backup => backup.IsComplete).Take(keepCount);
        StoredBackup?[] keptBackups = [.. complete, .. copies, backups.WithNewestAccessRules, .. backups.Readable.TakeLast(1)];
        return [.. keptBackups.OfType<StoredBackup>().Select(static backup => backup.Id)];
    }

    /// <summary>Adds to <paramref name="keptIds"/> each backup that may hold the newest good copy of an existing table.</summary>
    /// <returns>The damage because of which backups were added.</returns>
    public static async Task<string[]> KeepLastIntactBackupsAsync(
        BackupList backups, HashSet<string> keptIds, BackupVerifier verifier, CancellationToken token)
    {
        List<string> problems = [];
        foreach (var copies in GetLiveTableCopies(backups))
        {
            foreach ((StoredBackup backup, BackedUpTable oldCopy) in copies.Where(copy => !keptIds.Contains(copy.Backup.Id)))
            {
                // Try the cheapest check first. The oldest successor shares the most files, so that pruning usually reads only as much as
                // one backup has written.
                IEnumerable<BackedUpTable> successors = copies
                    .Where(copy => keptIds.Contains(copy.Backup.Id) && !oldCopy.IsNewerThan(copy.Table))
                    .Select(static copy => copy.Table).Reverse().OrderByDescending(static table => table.IsChecked);
                string? problem = null;
                foreach (BackedUpTable successor in successors)
                {
                    problem = await verifier.FindDamageBlockingReplacementAsync(successor, oldCopy, token);
                    if (problem is null)
                        break;
                }

                if (problem is not null)
                {
                    keptIds.Add(backup.Id);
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
    private static IEnumerable<IGrouping<string, (StoredBackup Backup, BackedUpTable Table)>> GetLiveTableCopies(BackupList backups)
    {
        BackupManifest? newestComplete = backups.NewestFirst(static backup => backup.IsComplete).FirstOrDefault()?.Manifest;
        HashSet<string> tableNames = [.. newestComplete?.Tables.Select(static table => table.Name) ?? []];
        return backups.GetCopiesByTable().Where(table =>
            newestComplete is null || tableNames.Contains(table.Key)
                || table.Any(copy => copy.Backup.Manifest.LogicalTime >= newestComplete.LogicalTime - newestComplete.Staleness));
    }
}
