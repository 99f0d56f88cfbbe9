using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Creates and deletes a table's directory atomically. A new directory is built as <c>NAME.creating</c> and then renamed to <c>NAME</c>. An
/// old one is renamed to <c>NAME.dropped</c> and then deleted.
/// </summary>
internal static class AtomicTableDirectory
{
    private const string CreatingSuffix = ".creating";
    private const string DroppedSuffix = ".dropped";

    // While RocksDB builds a checkpoint, it appends ".tmp" to the name of the target directory.
    private const string CheckpointTempSuffix = CreatingSuffix + ".tmp";

    internal static void Create(string directory, Incarnation incarnation, StorageEnvironment environment)
    {
        string tempPath = PrepareTempPath(directory);
        var emptyState = new AppliedState(0, 0, 0, incarnation, default);
        using (TableDatabase database = TableDatabase.Open(tempPath, environment, create: true))
        {
            using DatabasePin pin = database.Pin();
            TableBatch.WriteOnce(database, batch => AppliedStateStorage.Put(batch, emptyState, hasHistory: false));
            database.Flush();
        }

        FlushedStateFile.Write(tempPath, emptyState);
        DurableFile.MoveDirectory(tempPath, directory);
    }

    /// <summary>Copies a database that is flushed up to the given state. The caller must keep it open, and block its writes.</summary>
    internal static void CreateCheckpoint(string directory, TableDatabase database, AppliedState flushed)
    {
        string tempPath = PrepareTempPath(directory);
        database.Checkpoint(tempPath);
        FlushedStateFile.Write(tempPath, flushed);
        DurableFile.MoveDirectory(tempPath, directory);
    }

    /// <summary>
    /// Returns the temporary path at which to build <paramref name="directory"/>, after creating its parent and deleting leftovers of
    /// earlier attempts.
    /// </summary>
    private static string PrepareTempPath(string directory)
    {
        DurableFile.CreateDirectory(DurableFile.Parent(directory));
        string tempPath = directory + CreatingSuffix;
        Remove(tempPath);
        Remove(directory + CheckpointTempSuffix);
        return tempPath;
    }

    internal static void Drop(string directory)
    {
        string droppedPath = directory + DroppedSuffix;
        Remove(droppedPath);
        if (!Directory.Exists(directory)) return;
        DurableFile.MoveDirectory(directory, droppedPath);
        Remove(droppedPath);
    }

    /// <summary>Deletes directories whose creation or deletion was interrupted by a crash.</summary>
    internal static void DeleteLeftovers(string parent)
    {
        string[] tempSuffixes = [CreatingSuffix, DroppedSuffix, CheckpointTempSuffix];
        foreach (string directory in Directory.EnumerateDirectories(parent))
            if (tempSuffixes.Any(suffix => directory.EndsWith(suffix, StringComparison.Ordinal)))
                Remove(directory);
    }

    // The deletion needs no sync: if a crash undoes it, the next start deletes the directory again.
    private static void Remove(string directory)
    {
        if (Directory.Exists(directory)) Directory.Delete(directory, recursive: true);
    }
}
