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

    /// <summary>Seals the current MANIFEST. Call it after the database is opened, and before the first write.</summary>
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

    /// <summary>Returns what is wrong if an existing log has lost CURRENT or the seal, and otherwise null.</summary>
    public static string? FindLoss(string directory)
    {
        if (!File.Exists(CurrentFilePath(directory)))
            return $"the file '{CurrentFilePath(directory)}' is missing";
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

    private static string CurrentFilePath(string directory) => Path.Combine(directory, "CURRENT");

    private static string ReadManifestName(string directory) => File.ReadAllText(CurrentFilePath(directory)).TrimStart('/').TrimEnd('\n');

    private static string FormatSeal(string name, ReadOnlySpan<byte> bytes) =>
        string.Create(CultureInfo.InvariantCulture, $"{name} {bytes.Length} {XxHash3.HashToUInt64(bytes):x}");
}
