namespace Regatta.Backups;

/// <summary>A backup whose manifest is damaged, or needs another key or version.</summary>
public sealed record UnreadableBackup(string Id, string Problem);

/// <summary>The backups in a storage at one time, and which of them are the newest. Immutable.</summary>
/// <remarks>
/// A later site epoch always wins: a deposed leader site goes on making backups of writes that are given up. Backups that a wrong clock has
/// dated in the future are never the newest.
/// </remarks>
public sealed class BackupList
{
    internal BackupList(IReadOnlyList<StoredBackup> all, IReadOnlyList<UnreadableBackup> unreadable, Func<StoredBackup, bool> counts)
    {
        (All, Unreadable, Counted) = (all, unreadable, [.. all.Where(counts)]);
        NewestFirst = [.. Counted.Reverse().OrderByDescending(static backup => (backup.Manifest.Epoch, backup.Manifest.AsOf))];
    }

    /// <summary>All that can be read, in the order in which they were made.</summary>
    public IReadOnlyList<StoredBackup> All { get; }

    public IReadOnlyList<UnreadableBackup> Unreadable { get; }

    /// <summary>By epoch, and then by data time.</summary>
    public IReadOnlyList<StoredBackup> NewestFirst { get; }

    /// <summary>The backup with the latest state of the access rules; null: none records them.</summary>
    public StoredBackup? NewestRules => Counted.Reverse().Where(static backup => backup.Manifest.Catalogue is not null)
        .MaxBy(static backup => (backup.Manifest.Catalogue!.Epoch, backup.Manifest.Catalogue.Revision));

    /// <summary>Those that may be the newest, in the order in which they were made.</summary>
    internal IReadOnlyList<StoredBackup> Counted { get; }

    /// <summary>The copies of each table, newest first.</summary>
    public ILookup<string, (StoredBackup Backup, BackedUpTable Table)> Copies() => NewestFirst
        .SelectMany(static backup => backup.Manifest.Tables, static (backup, table) => (Backup: backup, Table: table))
        .OrderByDescending(static copy => copy.Table.Position)
        .ToLookup(static copy => copy.Table.Name);

    /// <summary>The unreadable backups that were made after a backup's data time, and so may have more.</summary>
    /// <param name="backup">Null: all unreadable ones.</param>
    public IEnumerable<UnreadableBackup> UnreadableAfter(StoredBackup? backup) =>
        Unreadable.Where(other => backup is null || string.CompareOrdinal(other.Id, BackupSet.IdOf(backup.Manifest.AsOf)) >= 0);

    /// <summary>Returns a choice of the newest backup, unless one that cannot be read may be newer.</summary>
    /// <exception cref="BackupException">There is such a backup.</exception>
    public StoredBackup? Certain(StoredBackup? newest) =>
        UnreadableAfter(newest).LastOrDefault() is { } doubt ? throw new BackupException(doubt.Problem) : newest;
}
