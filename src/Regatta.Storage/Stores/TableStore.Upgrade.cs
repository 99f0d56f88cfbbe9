using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// Rewrites the files of an earlier version, which are slow to read in a large table. See design decision 0087.
public sealed partial class TableStore
{
    // Listed once, because an open table gets no further such files.
    private HashSet<string>? _outdatedFiles;

    /// <summary>
    /// Rewrites one outdated file, unless the table is damaged. Blocks for a few seconds if there is one. Calls must not overlap.
    /// </summary>
    /// <param name="scratchDirectory">A directory on the table's file system.</param>
    /// <param name="freeBytes">Returns the free disk space. A file waits if it would need more than half of that space.</param>
    /// <returns>True if it is worth calling again at once.</returns>
    /// <exception cref="StorageException">The rewrite failed, and the node must stop.</exception>
    public bool UpgradeNextFile(string scratchDirectory, Func<long> freeBytes)
    {
        ArgumentNullException.ThrowIfNull(freeBytes);
        if (_outdatedFiles is { Count: 0 } || Damage is not null) return false;
        using DatabasePin pin = _database.Pin();
        List<LiveFile> files = _database.ListFiles();
        _outdatedFiles ??= UnpartitionedSstFinder.FindFilesWithFullFilter(Directory, files);
        _outdatedFiles.IntersectWith(files.Select(static file => file.Name));
        // The filters of level 0 are pinned in the cache. Its files get their turn if RocksDB moves them down.
        LiveFile nextFile = files.Find(file => file.Level > 0 && _outdatedFiles.Contains(file.Name));
        if (nextFile == default || nextFile.Bytes > freeBytes() / 2) return false;
        try
        {
            // A rewrite that met a damaged block would stop the node. This check only marks the table for repair.
            VerifyFile(nextFile.Number, Path.Combine(scratchDirectory, Path.GetRandomFileName()));
        }
        catch (StorageException)
        {
            return false;
        }

        _database.TryMerge([nextFile]);
        return true;
    }
}
