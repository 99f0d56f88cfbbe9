using System.Globalization;
using System.Runtime.InteropServices;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

internal readonly record struct LiveFile(Family Family, int Level, string Name, long Bytes)
{
    /// <summary>Newer files have higher numbers.</summary>
    public long Number => long.Parse(Path.GetFileNameWithoutExtension(Name), CultureInfo.InvariantCulture);
}

/// <summary>
/// Picks small SST files to merge, so that they do not pile up. RocksDB itself merges only files whose keys overlap. If keys are written in
/// ascending order, as in the changelog, files never overlap, and every flush adds one more to the last level. See
/// docs/design/storage.md#the-number-of-files.
/// </summary>
internal static class SstMergePicker
{
    /// <summary>Files up to this size are always worth a merge.</summary>
    private const long AlwaysMergeBytes = 1 << 20;

    /// <summary>
    /// Limits write amplification: a file above <c>AlwaysMergeBytes</c> is merged only if the merge grows it by at least a quarter.
    /// </summary>
    private const int MinMergeGrowthDivisor = 4;

    /// <summary>Limits how long one merge takes.</summary>
    private const int MaxFilesPerMerge = 512;

    /// <summary>
    /// Lists a database's SST files, ordered by column family and level. Within each level except level 0, the files are in key order.
    /// </summary>
    internal static List<LiveFile> List(nint database)
    {
        nint files = rocksdb_livefiles(database);
        List<LiveFile> liveFiles = [];
        for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        {
            string? family = Marshal.PtrToStringUTF8(rocksdb_livefiles_column_family_name(files, i));
            liveFiles.Add(new LiveFile(
                (Family)Array.IndexOf(TableDatabaseOptions.FamilyNames, family),
                rocksdb_livefiles_level(files, i),
                Marshal.PtrToStringUTF8(rocksdb_livefiles_name(files, i))!,
                (long)rocksdb_livefiles_size(files, i)));
        }

        rocksdb_livefiles_destroy(files);
        return liveFiles;
    }

    /// <summary>
    /// Picks runs of adjacent files to merge, at most one per column family and level. Skips level 0, where RocksDB itself limits the
    /// number of files.
    /// </summary>
    internal static IEnumerable<LiveFile[]> PickMergeRuns(IEnumerable<LiveFile> files) => files
        .Where(static file => file.Level > 0)
        .GroupBy(static file => (file.Family, file.Level))
        .Select(static level => FindFirstRun([.. level], MaxMergeableBytes(level.Key.Family)))
        .Where(static run => run.Length > 0);

    /// <summary>
    /// Returns the size at which a file is too large to merge. For the changelog, this is less than a full memtable, so the files that a
    /// busy table flushes are not rewritten.
    /// </summary>
    private static long MaxMergeableBytes(Family family) => family == Family.Changelog ? 4 << 20 : 16 << 20;

    private static LiveFile[] FindFirstRun(LiveFile[] level, long maxBytes)
    {
        for (int first = 0; first < level.Length; first++)
        {
            (long total, long largest, int last) = (0, 0, first);
            for (int next = first; next < Math.Min(level.Length, first + MaxFilesPerMerge); next++)
            {
                if (level[next].Bytes >= maxBytes || total >= 2 * maxBytes) break;
                total += level[next].Bytes;
                largest = Math.Max(largest, level[next].Bytes);
                if (largest <= Math.Max(AlwaysMergeBytes, MinMergeGrowthDivisor * (total - largest))) last = next;
            }

            if (last > first) return level[first..(last + 1)];
        }

        return [];
    }
}
