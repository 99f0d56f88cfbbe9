using Regatta.Core;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part of the class reads old values, and gives the disk space of separate values back.
public sealed partial class TableStore
{
    private readonly ValueCollector _values;

    public KeyVersions? ReadVersions(long revision, ReadOnlySpan<byte> key, long modRevision)
    {
        using DatabasePin pin = _database.Pin();
        return new KeyVersionReader(_database, ChangelogFloor).Read(revision, key, modRevision);
    }

    /// <summary>Runs one step of giving back the space of deleted values, if one is due. Blocks; calls must not overlap.</summary>
    /// <param name="hasSpaceToFlush">Returns whether a flush fits on the disk.</param>
    /// <param name="freeBytes">Returns the free disk space.</param>
    /// <returns>True if another step may be due.</returns>
    /// <exception cref="StorageException">A flush or compaction failed, and the node must stop.</exception>
    public bool ReclaimValueSpace(Func<bool> hasSpaceToFlush, Func<long> freeBytes, bool isDiskLow)
    {
        using DatabasePin pin = _database.Pin();
        if (!_database.HasValuesFamily || Damage is not null) return false;
        try
        {
            bool hasManyDeletions = _values.HasManyDeletions(isDiskLow);
            if ((!hasManyDeletions && !_values.IsRewriteDue(isDiskLow)) || !hasSpaceToFlush()) return false;
            if (!hasManyDeletions) return _values.TryRewriteOldestFiles(freeBytes());

            _values.Compact(Flush);
            return true;
        }
        catch (StorageCorruptionException) when (Damage is not null)
        {
            return false;
        }
        catch (OperationCanceledException)
        {
            throw new TableClosedException($"The table store in {Directory} is being closed.");
        }
    }
}
