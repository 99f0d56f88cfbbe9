namespace Regatta.Backups;

/// <summary>A backup whose manifest cannot be read, because it is damaged or uses a different encryption key or format version.</summary>
public sealed record UnreadableBackup(string Id, string Problem);

/// <remarks>
/// A backup from a later epoch always counts as newer, regardless of its time. The reason is that a replaced leader site can keep making
/// backups of writes that will be discarded. The ranking does not depend on the reader's clock.
/// </remarks>
public sealed class BackupList
{
    internal BackupList(IEnumerable<StoredBackup> backups, IReadOnlyList<UnreadableBackup> unreadable) =>
        (Readable, Unreadable) = ([.. backups.OrderBy(static backup => backup.Manifest.LogicalTime)], unreadable);

    /// <summary>All readable backups, in the order in which they were created.</summary>
    public IReadOnlyList<StoredBackup> Readable { get; }

    public IReadOnlyList<UnreadableBackup> Unreadable { get; }

    /// <summary>The backup with the newest access rules, or null if no backup includes access rules.</summary>
    public StoredBackup? WithNewestAccessRules => Readable.Reverse().Where(static backup => backup.Manifest.AnyCatalogue is not null)
        .MaxBy(static backup => (backup.Manifest.AnyCatalogue!.Epoch, backup.Manifest.AnyCatalogue.Revision));

    /// <summary>Returns the backups that meet a condition, starting with the one that has the newest data.</summary>
    public IEnumerable<StoredBackup> NewestFirst(Func<BackupManifest, bool> predicate)
    {
        // An insertion sort, because revisions give only a partial order. Most backups are newer than all before them.
        List<StoredBackup> ranked = [];
        foreach (StoredBackup backup in Readable.Where(backup => predicate(backup.Manifest)))
            ranked.Insert(ranked.FindLastIndex(earlier => !earlier.Manifest.HasNewerDataThan(backup.Manifest)) + 1, backup);
        return Enumerable.Reverse(ranked);
    }

    /// <summary>
    /// Returns, for each table name, the backups that contain the table. The backup with the table's newest state comes first.
    /// </summary>
    public ILookup<string, (StoredBackup Backup, BackedUpTable Table)> GetCopiesByTable() => NewestFirst(static _ => true)
        .SelectMany(static backup => backup.Manifest.Tables, static (backup, table) => (Backup: backup, Table: table))
        .OrderByDescending(static copy => copy.Table.Position)
        .ToLookup(static copy => copy.Table.Name);

    /// <summary>
    /// Returns the unreadable backups that might hold newer data than the given backup. These are the ones created after the point in time
    /// that the given backup's data reflects (<c>AsOf</c>).
    /// </summary>
    /// <param name="backup">The backup to compare with, or null to get all unreadable backups.</param>
    public IEnumerable<UnreadableBackup> GetUnreadableAfter(StoredBackup? backup) =>
        Unreadable.Where(other => backup is null || string.CompareOrdinal(other.Id, BackupRepository.FormatId(backup.Manifest.AsOf)) >= 0);

    /// <exception cref="BackupException">An unreadable backup could be newer.</exception>
    public StoredBackup? EnsureNoNewerUnreadable(StoredBackup? newest)
    {
        if (GetUnreadableAfter(newest).LastOrDefault() is { } unreadable)
            throw new BackupException(unreadable.Problem);
        return newest;
    }
}
