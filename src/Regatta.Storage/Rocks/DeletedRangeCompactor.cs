using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Triggers a RocksDB compaction of a key range to free the disk space of deleted keys. By itself RocksDB would compact only after enough
/// further writes.
/// </summary>
internal static unsafe class DeletedRangeCompactor
{
    private const int LevelCount = 7;

    /// <summary>
    /// Compacts the files of a column family that overlap [first, last]. The caller must flush the deletions first. The compaction runs in
    /// the background unless all files are at level 0. In that case the call blocks, but has only a few files to compact.
    /// </summary>
    /// <param name="database">The database handle. It and <paramref name="family"/> must stay open until this returns.</param>
    /// <exception cref="StorageException">RocksDB rejected the compaction request.</exception>
    public static void Compact(nint database, nint family, ReadOnlySpan<byte> first, ReadOnlySpan<byte> last)
    {
        fixed (byte* start = first)
        fixed (byte* limit = last)
        {
            // SuggestCompactRange skips the last non-empty level, so it would do nothing if all files are at level 0.
            if (IsAtLevelZero(database, family))
            {
                rocksdb_compact_range_cf(database, family, start, (nuint)first.Length, limit, (nuint)last.Length);
                return;
            }

            rocksdb_suggest_compact_range_cf(database, family, start, (nuint)first.Length, limit, (nuint)last.Length, out nint error);
            if (error != 0) throw new StorageException(RocksError.TakeMessage(error));
        }
    }

    private static bool IsAtLevelZero(nint database, nint family)
    {
        for (int level = 1; level < LevelCount; level++)
        {
            if (RocksError.TakeMessage(rocksdb_property_value_cf(database, family, $"rocksdb.num-files-at-level{level}")) != "0")
                return false;
        }

        return true;
    }
}
