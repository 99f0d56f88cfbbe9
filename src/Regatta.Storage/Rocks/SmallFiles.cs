using System.Runtime.InteropServices;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>Describes an SST file that a RocksDB database currently uses: its column family, LSM level, name and size.</summary>
internal readonly record struct LiveFile(Family Family, int Level, string Name, long Bytes);

/// <summary>
/// Picks small SST files to merge. RocksDB compacts only files whose keys overlap. With ascending keys, as in every changelog, it moves
/// each flushed file to the last level as it is, so the number of files would grow with the number of flushes. See decision 0033.
/// </summary>
internal static class SmallFiles
{
    /// <summary>Files up to this size are always worth a merge.</summary>
    private const long TinyBytes = 1 << 20;

    /// <summary>Limits write amplification: a larger file is rewritten only if that adds a quarter to it.</summary>
    private const int GrowthDivisor = 4;

    /// <summary>Limits the duration of one merge.</summary>
    private const int MaxFiles = 512;

    /// <summary>All files of a database, by family and level. Below level 0 they are in key order.</summary>
    internal static List<LiveFile> List(nint database)
    {
        nint files = rocksdb_livefiles(database);
        List<LiveFile> all = [];
        for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        {
            string? family = Marshal.PtrToStringUTF8(rocksdb_livefiles_column_family_name(files, i));
            all.Add(new LiveFile(
                (Family)Array.IndexOf(TableDatabaseOptions.FamilyNames, family),
                rocksdb_livefiles_level(files, i),
                Marshal.PtrToStringUTF8(rocksdb_livefiles_name(files, i))!,
                (long)rocksdb_livefiles_size(files, i)));
        }

        rocksdb_livefiles_destroy(files);
        return all;
    }

    /// <summary>At most one run of adjacent files for each family and level. Level 0 is left to RocksDB, which keeps it short.</summary>
    internal static IEnumerable<LiveFile[]> Pick(IEnumerable<LiveFile> files) => files
        .Where(static file => file.Level > 0)
        .GroupBy(static file => (file.Family, file.Level))
        .Select(static level => FirstRun([.. level], FullBytes(level.Key.Family)))
        .Where(static run => run.Length > 0);

    /// <summary>
    /// A file of this size is not merged. The changelog's limit is below a full write buffer: a busy table must not write it twice.
    /// </summary>
    private static long FullBytes(Family family) => family == Family.Changelog ? 4 << 20 : 16 << 20;

    private static LiveFile[] FirstRun(LiveFile[] level, long fullBytes)
    {
        for (int first = 0; first < level.Length; first++)
        {
            (long total, long largest, int last) = (0, 0, first);
            for (int next = first; next < Math.Min(level.Length, first + MaxFiles); next++)
            {
                if (level[next].Bytes >= fullBytes || total >= 2 * fullBytes) break;
                total += level[next].Bytes;
                largest = Math.Max(largest, level[next].Bytes);
                if (largest <= Math.Max(TinyBytes, GrowthDivisor * (total - largest))) last = next;
            }

            if (last > first) return level[first..(last + 1)];
        }

        return [];
    }
}
