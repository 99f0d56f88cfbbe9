using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Creates and deletes a table's directory atomically. A new directory is built as <c>NAME.creating</c> and then renamed to <c>NAME</c>. An
/// old one is renamed to <c>NAME.dropped</c> and then deleted.
/// </summary>
internal static class TableDirectory
{
    private const string Creating = ".creating";
    private const string Dropped = ".dropped";

    // While RocksDB builds a checkpoint, it appends ".tmp" to the name of the target directory.
    private const string CheckpointTemporary = Creating + ".tmp";

    internal static void Create(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        string staging = Stage(directory);
        var empty = new AppliedState(0, 0, 0, incarnation, default);
        using (TableDatabase database = TableDatabase.Open(staging, environment, create: true))
        {
            using DatabaseLease lease = database.Lease();
            var batch = new TableBatch(database, static _ => { });
            StoredState.Put(batch, empty, hasHistory: false);
            database.Write(batch.Handle);
            batch.Destroy();
            database.Flush();
        }

        FlushedFile.Write(staging, empty);
        DurableFile.MoveDirectory(staging, directory);
    }

    /// <summary>
    /// Returns the temporary path at which to build <paramref name="directory"/>, after creating its parent and deleting leftovers of
    /// earlier attempts.
    /// </summary>
    internal static string Stage(string directory)
    {
        DurableFile.CreateDirectory(DurableFile.Parent(directory));
        string staging = directory + Creating;
        Remove(staging);
        Remove(directory + CheckpointTemporary);
        return staging;
    }

    internal static void Drop(string directory)
    {
        string tombstone = directory + Dropped;
        Remove(tombstone);
        if (!Directory.Exists(directory)) return;
        DurableFile.MoveDirectory(directory, tombstone);
        Remove(tombstone);
    }

    /// <summary>Deletes directories whose creation or deletion was interrupted by a crash.</summary>
    internal static void CompleteInterrupted(string parent)
    {
        string[] unfinished = [Creating, Dropped, CheckpointTemporary];
        foreach (string directory in Directory.EnumerateDirectories(parent))
            if (unfinished.Any(suffix => directory.EndsWith(suffix, StringComparison.Ordinal)))
                Remove(directory);
    }

    // The deletion needs no sync: if a crash undoes it, the next start deletes the directory again.
    private static void Remove(string directory)
    {
        if (Directory.Exists(directory)) Directory.Delete(directory, recursive: true);
    }
}
