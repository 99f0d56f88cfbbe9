namespace Regatta.Backups;

// Deletes old backups and their files.
public sealed partial class BackupSet
{
    private const string Clock = "clock";

    private static readonly TimeSpan AbandonedAfter = TimeSpan.FromDays(7);

    /// <summary>Deletes the backups that <see cref="Retention"/> does not keep, and then the files that no backup references.</summary>
    /// <param name="onlyOfNodes">
    /// If true, prunes only the backups that nodes made automatically. Manual backups are not deleted, and do not count toward <c>keep</c>.
    /// </param>
    /// <exception cref="BackupException">
    /// A backup's manifest is unreadable, so the files it needs are unknown. Nothing was deleted.
    /// </exception>
    public async Task<DeletedBackups> DeleteAsync(int keep, bool onlyOfNodes, CancellationToken token)
    {
        BackupList backups = new((await ListSoundAsync(token)).Where(backup => !onlyOfNodes || backup.Manifest.Node is not null), []);
        HashSet<string> kept = Retention.Kept(backups, keep);
        string[] problems = await Retention.KeepLastGoodAsync(backups, kept, new BackupVerifier(storage), token);
        StoredBackup[] old = [.. backups.All.Where(backup => !kept.Contains(backup.Id))];
        foreach (StoredBackup backup in old)
        {
            foreach (string name in (await NamesAsync(token)).Where(name => name.StartsWith(backup.Id + "-", StringComparison.Ordinal)))
                await storage.DeleteAsync($"{Manifests}/{name}", token);
        }

        IReadOnlyList<StoredFile> files = await storage.ListAsync(Files, token);
        if (files.Count == 0)
            return new DeletedBackups(old.Length, 0, problems);
        // Read the clock after the listing, so that only a wrong clock can have dated a file in the future.
        DateTimeOffset now = await ReadStorageClockAsync(token);
        HashSet<string> needed = await NeededAsync(now, token);
        long bytes = 0;
        foreach (StoredFile file in files)
        {
            if (needed.Contains(file.Name) || (now - file.Written).Duration() < 2 * LongestBackup)
                continue;
            await storage.DeleteAsync($"{Files}/{file.Name}", token);
            bytes += file.Bytes;
        }

        return new DeletedBackups(old.Length, bytes, problems);
    }

    /// <summary>
    /// The paths of the stored files that none of the given backups references. They belong to pruned, unfinished or newer backups.
    /// </summary>
    public async Task<string[]> ListOtherFilesAsync(BackupList backups, CancellationToken token) =>
    [
        .. (await storage.ListAsync(Files, token)).Select(static file => file.Name).Except(FilesOf(backups.All))
            .Select(static name => $"{Files}/{name}"),
    ];

    private static IEnumerable<string> FilesOf(IEnumerable<StoredBackup> backups) => backups
        .SelectMany(static backup => backup.Manifest.Tables).SelectMany(static table => table.Files).Select(static file => file.Stored);

    /// <summary>Returns the time by the clock that dates the stored files, which can differ from this machine's.</summary>
    private async Task<DateTimeOffset> ReadStorageClockAsync(CancellationToken token)
    {
        try
        {
            await storage.WriteAsync($"{Clock}/probe", static _ => Task.CompletedTask, token);
            if ((await storage.ListAsync(Clock, token)).Where(static file => file.Name == "probe").ToArray() is [var probe])
                return probe.Written;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // Pruning must also work if the storage is full.
        }

        return time.GetUtcNow();
    }

    /// <summary>The names of the files that any backup references, including backups still in progress.</summary>
    private async Task<HashSet<string>> NeededAsync(DateTimeOffset now, CancellationToken token)
    {
        while (true)
        {
            IReadOnlyList<string> before = await NamesAsync(token);
            // List pending backups before completed ones, so that a backup that completes between the two listings is not missed.
            IEnumerable<StoredBackup> found = [.. await ListPendingAsync(now, token), .. await ListSoundAsync(token)];
            // Start over if another process deleted a backup while we were listing. Backups share files, so a backup that started meanwhile
            // might reuse the deleted one's files. If our listing missed both backups, we would delete files that are still needed.
            if (!before.Except(await NamesAsync(token)).Any())
                return [.. FilesOf(found)];
        }
    }

    private async Task<IReadOnlyList<StoredBackup>> ListPendingAsync(DateTimeOffset now, CancellationToken token)
    {
        List<StoredBackup> found = [];
        foreach (StoredFile file in await storage.ListAsync(Pending, token))
        {
            if (now - file.Written > AbandonedAfter)
            {
                // This backup has been pending for so long that the process that started it must have died.
                await storage.DeleteAsync($"{Pending}/{file.Name}", token);
                continue;
            }

            if (await LoadAsync(Pending, file.Name, token) is { } backup)
                found.Add(backup);
        }

        return found;
    }

    private async Task<IReadOnlyList<StoredBackup>> ListSoundAsync(CancellationToken token)
    {
        BackupList found = await ListAsync(token);
        return found.Unreadable is [var first, ..]
            ? throw new BackupException(
                $"no data files were pruned, because backup {first.Id} cannot be read and might need them ({first.Problem}); "
                    + "use the encryption key and Regatta version that made this backup, or delete its manifest file if it is damaged")
            : found.All;
    }
}
