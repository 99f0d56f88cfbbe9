using System.Runtime.InteropServices;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>Converts RocksDB's error strings to the matching <c>StorageException</c>, with advice for the operator.</summary>
internal static class RocksError
{
    private const string CorruptionAdvice = "The files of this table are damaged; nothing was changed. Check the disk.";

    /// <summary>Converts a native string returned by RocksDB to a managed string, and frees the native one.</summary>
    internal static string TakeMessage(nint error)
    {
        string text = Marshal.PtrToStringUTF8(error) ?? "unknown error";
        rocksdb_free(error);
        return text;
    }

    internal static StorageException Of(string text, string directory)
    {
        if (IsCorruption(text))
            return Corrupt(directory, text);
        return new StorageException(
            $"A storage operation failed in {directory}: {text}. Check the disk and its free space, then restart the node.");
    }

    /// <summary>
    /// Creates the exception for a failure to open an existing database. Here, errors such as "No such file" and "Invalid argument" also
    /// count as corruption.
    /// </summary>
    internal static StorageException ForOpen(string text, string directory)
    {
        if (text.Contains("lock hold", StringComparison.OrdinalIgnoreCase) || text.Contains(" lock file", StringComparison.Ordinal))
            return new StorageRefusedException(
                $"{directory} is open already, here or in another process ({text}). "
                    + "Close it there (a view that is still open keeps it open).");
        return ForCheck(IsUnreadable(text) ? text + DescribeDamagedFiles(text, directory) : text, directory);
    }

    /// <summary>Like <see cref="ForOpen"/>, for a check that only reads.</summary>
    internal static StorageException ForCheck(string text, string directory) =>
        IsUnreadable(text) ? Corrupt(directory, text) : Of(text, directory);

    internal static StorageCorruptionException Corrupt(string directory, string problem) =>
        new($"{directory}: {problem}. {CorruptionAdvice}");

    private static string DescribeDamagedFiles(string text, string directory)
    {
        if (text.Contains(".sst", StringComparison.Ordinal)) return "";
        string[] files = DamagedSstFinder.Find(directory);
        return files.Length == 0 ? "" : $" (in {string.Join(", ", files)})";
    }

    internal static bool IsUnreadable(string text)
    {
        bool isMissing = text.Contains("No such file", StringComparison.Ordinal) || text.StartsWith("NotFound", StringComparison.Ordinal);
        bool isUnsupported =
            text.StartsWith("Invalid argument", StringComparison.Ordinal) || text.StartsWith("Not implemented", StringComparison.Ordinal);
        return IsCorruption(text) || isMissing || isUnsupported;
    }

    // A sector that cannot be read, and a file that has vanished, have lost their data as surely as a block with a wrong checksum.
    private static bool IsCorruption(string text) => text.Contains("Corruption", StringComparison.Ordinal)
        || text.Contains("While pread", StringComparison.Ordinal)
        || text.Contains("No such file or directory: While open a file for random read", StringComparison.Ordinal);
}
