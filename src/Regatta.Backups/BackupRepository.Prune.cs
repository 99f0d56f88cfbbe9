namespace Regatta.Backups;

public sealed partial class BackupRepository
{
    private const string ClockProbeFolder = "clock";

    private static readonly TimeSpan PendingBackupTtl = TimeSpan.FromDays(7);

    /// <summary>
    /// Deletes the backups that <see cref="BackupRetentionPolicy"/> does not keep, and then the files that no backup references.
    /// </summary>
    /// <param name="scheduledOnly">
    /// If true, prunes only the backups that nodes made automatically. Manual backups are not deleted, and do not count toward
    /// <c>keepCount</c>.
    /// </param>
    /// <exception cref="BackupException">
    /// A backup's manifest is unreadable, so the files it needs are unknown. Nothing was deleted.
    /// </exception>
    public async Task<BackupPruneResult> PruneAsync(int keepCount, bool scheduledOnly, CancellationToken token)
    {
        BackupList backups = new((await ListOrThrowAsync(token)).Where(backup => !scheduledOnly || backup.Manifest.Node is not null), []);
        HashSet<string> keptIds = BackupRetentionPolicy.SelectIdsToKeep(backups, keepCount);
        string[] problems = await BackupRetentionPolicy.KeepLastIntactBackupsAsync(backups, keptIds, new BackupVerifier(storage), token);
        StoredBackup[] expiredBackups = [.. backups.Readable.Where(backup => !keptIds.Contains(backup.Id))];
        foreach (StoredBackup backup in expiredBackups)
        {
            foreach (string name in (await ListManifestsAsync(token))
                .Where(name => name.StartsWith(backup.Id + "-", StringComparison.Ordinal)))
                await storage.DeleteAsync($"{ManifestsFolder}/{name}", token);
        }

        IReadOnlyList<StoredFile> files = await storage.ListAsync(FilesFolder, token);
        if (files.Count == 0)
            return new BackupPruneResult(expiredBackups.Length, 0, problems);
        // Read the clock after the listing, so that only a wrong clock can have dated a file in the future.
        DateTimeOffset now = await ReadStorageClockAsync(token);
        HashSet<string> referencedFiles = await ListReferencedFilesAsync(now, token);
        long freedBytes = 0;
        foreach (StoredFile file in files)
        {
            if (referencedFiles.Contains(file.Name) || (now - file.WrittenAt).Duration() < 2 * MaxBackupDuration)
                continue;
            await storage.DeleteAsync($"{FilesFolder}/{file.Name}", token);
            freedBytes += file.Bytes;
        }

        return new BackupPruneResult(expiredBackups.Length, freedBytes, problems);
    }

    /// <summary>
    /// The paths of the stored files that none of the given backups references. They belong to pruned, unfinished or newer backups.
    /// </summary>
    public async Task<string[]> ListUnreferencedFilesAsync(BackupList backups, CancellationToken token) =>
    [
        .. (await storage.ListAsync(FilesFolder, token)).Select(static file => file.Name).Except(GetStoredNames(backups.Readable))
            .Select(static name => $"{FilesFolder}/{name}"),
    ];

    private static IEnumerable<string> GetStoredNames(IEnumerable<StoredBackup> backups) =>
        backups.SelectMany(static backup => GetStoredNames(backup.Manifest));

    private static IEnumerable<string> GetStoredNames(BackupManifest manifest) =>
        manifest.Tables.SelectMany(static table => table.Files).Select(static file => file.Stored);

    /// <summary>Returns the time by the clock that dates the stored files, which can differ from this machine's.</summary>
    private async Task<DateTimeOffset> ReadStorageClockAsync(CancellationToken token)
    {
        try
        {
            await storage.WriteAsync($"{ClockProbeFolder}/probe", static _ => Task.CompletedTask, token);
            if ((await storage.ListAsync(ClockProbeFolder, token)).Where(static file => file.Name == "probe").ToArray() is [var probe])
                return probe.WrittenAt;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // Pruning must also work if the storage is full.
        }

        return time.GetUtcNow();
    }

    /// <summary>The names of the files that any backup references, including backups still in progress.</summary>
    private async Task<HashSet<string>> ListReferencedFilesAsync(DateTimeOffset now, CancellationToken token)
    {
        while (true)
        {
            IReadOnlyList<string> manifestsBefore = await ListManifestsAsync(token);
            // List pending backups before completed ones, so that a backup that completes between the two listings is not missed.
            IEnumerable<StoredBackup> backups = [.. await ListPendingAsync(now, token), .. await ListOrThrowAsync(token)];
            // Start over if another process deleted a backup while we were listing. Backups share files, so a backup that started meanwhile
            // might reuse the deleted one's files. If our listing missed both backups, we would delete files that are still needed.
            if (!manifestsBefore.Except(await ListManifestsAsync(token)).Any())
                return [.. GetStoredNames(backups)];
        }
    }

    private async Task<IReadOnlyList<StoredBackup>> ListPendingAsync(DateTimeOffset now, CancellationToken token)
    {
        List<StoredBackup> backups = [];
        foreach (StoredFile file in await storage.ListAsync(PendingManifestsFolder, token))
        {
            if (now - file.WrittenAt > PendingBackupTtl)
            {
                // This backup has been pending for so long that the process that started it must have died.
                await storage.DeleteAsync($"{PendingManifestsFolder}/{file.Name}", token);
                continue;
            }

            if (await LoadAsync(PendingManifestsFolder, file.Name, token) is { } backup)
                backups.Add(backup);
        }

        return backups;
    }

    private async Task<IReadOnlyList<StoredBackup>> ListOrThrowAsync(CancellationToken token)
    {
        BackupList backups = await ListAsync(token);
        if (backups.Unreadable is [var unreadable, ..])
        {
            throw new BackupException(
                $"no data files were pruned, because backup {unreadable.Id} cannot be read and might need them ({unreadable.Problem}); "
                    + "use the encryption key and Regatta version that made this backup, or delete its manifest file if it is damaged");
        }

        return backups.Readable;
    }
}
