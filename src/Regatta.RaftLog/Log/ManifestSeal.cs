using System.Globalization;
using System.IO.Hashing;
using System.Text;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.RaftLog.Log;

/// <summary>Detects damage to the log's CURRENT and MANIFEST before RocksDB opens the database.</summary>
/// <remarks>
/// RocksDB mistakes a truncated MANIFEST for an interrupted write, and deletes the SST files that it no longer lists. If the write-ahead
/// log is intact, <see cref="SyncCountFile"/> misses that. So the file OPENED has the name, length and hash that the MANIFEST had when the
/// database was last opened. RocksDB itself notices the loss of later records, because it tracks its write-ahead logs.
/// </remarks>
internal static class ManifestSeal
{
    private const string FileName = "OPENED";
    private const string OptionsPrefix = "OPTIONS-";

    /// <summary>
    /// RocksDB stores its options at each opening. Only 1.0.0-rc.1, which wrote no seal, opened the log with this one. No later build may.
    /// </summary>
    private const string OptionOfUnsealedLog = "target_file_size_base=67108864";

    /// <summary>Seals the current MANIFEST. Call it while nothing writes to the database.</summary>
    public static void Write(string directory)
    {
        string name = ReadManifestName(directory);
        string path = Path.Combine(directory, name);
        using FileStream file = new(path, FileMode.Open, FileAccess.Read | FileSystem.SyncAccess, FileShare.ReadWrite | FileShare.Delete);
        byte[] bytes = new byte[file.Length];
        file.ReadExactly(bytes);
        // A compaction may just have appended a record, which a power loss could otherwise remove.
        DurableFile.Sync(file.SafeFileHandle, path);
        ChecksummedFile.Write(Path.Combine(directory, FileName), Encoding.UTF8.GetBytes(FormatSeal(name, bytes)));
    }

    public static bool Exists(string directory) => File.Exists(Path.Combine(directory, FileName));

    /// <summary>Whether the log has never had a seal, as opposed to having lost it.</summary>
    public static bool WasNeverSealed(string directory)
    {
        if (Exists(directory) || !File.Exists(CurrentFilePath(directory)))
            return false;
        string? newestOptions = Directory.EnumerateFiles(directory, OptionsPrefix + "*").MaxBy(OptionsFileNumber);
        return newestOptions is not null && File.ReadLines(newestOptions).Any(static line => line.Trim() == OptionOfUnsealedLog);
    }

    /// <summary>Returns what is wrong if an existing log has lost CURRENT or the seal, and otherwise null.</summary>
    public static string? FindLoss(string directory)
    {
        if (!File.Exists(CurrentFilePath(directory)))
            return $"the file '{CurrentFilePath(directory)}' is missing";
        if (WasNeverSealed(directory))
            return null;
        string path = Path.Combine(directory, FileName);
        return ChecksummedFile.TryRead(path) is null ? $"the file '{path}' is missing or damaged" : null;
    }

    /// <returns>What is damaged, or null.</returns>
    public static string? FindDamage(string directory)
    {
        // RocksDB would create a new database.
        if (!File.Exists(CurrentFilePath(directory)))
        {
            bool hasData = Directory.EnumerateFiles(directory).Any(static path => Path.GetExtension(path) is ".sst" or ".log");
            return hasData ? $"the file '{CurrentFilePath(directory)}' is missing" : null;
        }

        string seal = Encoding.UTF8.GetString(ChecksummedFile.TryRead(Path.Combine(directory, FileName)) ?? []);
        if (seal.Split(' ') is not [var name, var length, _] || name != ReadManifestName(directory))
            return null;
        string manifest = Path.Combine(directory, name);
        byte[] bytes = File.Exists(manifest) ? File.ReadAllBytes(manifest) : [];
        if (seal == FormatSeal(name, bytes.AsSpan(0, Math.Min(bytes.Length, int.Parse(length, CultureInfo.InvariantCulture)))))
            return null;
        return $"the file '{manifest}' is missing, truncated or changed";
    }

    /// <summary>-1 for a temporary file.</summary>
    private static long OptionsFileNumber(string path) =>
        long.TryParse(Path.GetFileName(path).AsSpan(OptionsPrefix.Length), CultureInfo.InvariantCulture, out long number) ? number : -1;

    private static string CurrentFilePath(string directory) => Path.Combine(directory, "CURRENT");

    private static string ReadManifestName(string directory) => File.ReadAllText(CurrentFilePath(directory)).TrimStart('/').TrimEnd('\n');

    private static string FormatSeal(string name, ReadOnlySpan<byte> bytes) =>
        string.Create(CultureInfo.InvariantCulture, $"{name} {bytes.Length} {XxHash3.HashToUInt64(bytes):x}");
}
