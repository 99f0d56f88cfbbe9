namespace Regatta.Backups;

/// <summary>A backup whose manifest cannot be read, because it is damaged or uses a different encryption key or format version.</summary>
public sealed record UnreadableBackup(string Id, string Problem);

/// <summary>An immutable listing of the backups in one storage, which also determines which backups are the newest.</summary>
/// <remarks>
/// Time alone does not decide which backup is newest, because a deposed leader site keeps backing up writes that will be discarded. A
/// backup made under a later leader site therefore always counts as newer. Backups dated in the future never count as the newest.
/// </remarks>
public sealed class BackupList
{
    internal BackupList(IReadOnlyList<StoredBackup> all, IReadOnlyList<UnreadableBackup> unreadable, Func<StoredBackup, bool> counts)
    {
        (All, Unreadable, Counted) = (all, unreadable, [.. all.Where(counts)]);
        NewestFirst = [.. Counted.Reverse().OrderByDescending(static backup => (backup.Manifest.Epoch, backup.Manifest.AsOf))];
    }

    /// <summary>All readable backups, in the order in which they were created.</summary>
    public IReadOnlyList<StoredBackup> All { get; }

    public IReadOnlyList<UnreadableBackup> Unreadable { get; }

    /// <summary>
    /// The backups from newest to oldest. Those made under a later leader site come first, and ties are ordered by the time of their data.
    /// </summary>
    public IReadOnlyList<StoredBackup> NewestFirst { get; }

    /// <summary>The backup with the newest access rules, or null if no backup includes access rules.</summary>
    public StoredBackup? NewestRules => Counted.Reverse().Where(static backup => backup.Manifest.Catalogue is not null)
        .MaxBy(static backup => (backup.Manifest.Catalogue!.Epoch, backup.Manifest.Catalogue.Revision));

    /// <summary>The backups considered when choosing the newest, in creation order. Excludes those dated in the future.</summary>
    internal IReadOnlyList<StoredBackup> Counted { get; }

    /// <summary>The copies of each table, newest first.</summary>
    public ILookup<string, (StoredBackup Backup, BackedUpTable Table)> Copies() => NewestFirst
        .SelectMany(static backup => backup.Manifest.Tables, static (backup, table) => (Backup: backup, Table: table))
        .OrderByDescending(static copy => copy.Table.Position)
        .ToLookup(static copy => copy.Table.Name);

    /// <summary>
    /// The unreadable backups that might hold newer data than the given backup, because they were created after its <c>AsOf</c> time.
    /// </summary>
    /// <param name="backup">The backup to compare with, or null to get all unreadable backups.</param>
    public IEnumerable<UnreadableBackup> UnreadableAfter(StoredBackup? backup) =>
        Unreadable.Where(other => backup is null || string.CompareOrdinal(other.Id, BackupSet.IdOf(backup.Manifest.AsOf)) >= 0);

    /// <summary>Returns the given backup after checking that no unreadable backup could be newer.</summary>
    /// <exception cref="BackupException">An unreadable backup could be newer.</exception>
    public StoredBackup? Certain(StoredBackup? newest) =>
        UnreadableAfter(newest).LastOrDefault() is { } doubt ? throw new BackupException(doubt.Problem) : newest;
}
