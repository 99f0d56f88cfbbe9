namespace Regatta.RaftLog.Log;

/// <summary>RocksDB's own error names a damaged SST file, but not a damaged write-ahead log.</summary>
internal static class DamagedWalFinder
{
    private const string RocksLogDamageText = ": dropping ";

    /// <summary>
    /// Returns the path of the newest non-empty write-ahead log, or null if there is none. Call this before opening the database, because
    /// RocksDB replaces that file when it opens.
    /// </summary>
    public static string? FindNewest(string directory) => new DirectoryInfo(directory)
        .EnumerateFiles("*.log")
        .Where(file => file.Length > 0)
        .MaxBy(file => file.Name, StringComparer.Ordinal)?
        .FullName;

    /// <summary>
    /// Searches RocksDB's LOG file for the write-ahead log that prevented the database from opening. Returns its path, or null if none is
    /// named.
    /// </summary>
    public static string? FindDamaged(string directory)
    {
        string infoLog = Path.Combine(directory, "LOG");
        // Scanning the whole LOG file is cheap, because RocksDB starts a new one on each attempt to open the database.
        string? line =
            File.Exists(infoLog)
                ? File.ReadLines(infoLog).LastOrDefault(line => line.Contains(RocksLogDamageText, StringComparison.Ordinal))
                : null;
        if (line is null)
            return null;
        int end = line.IndexOf(RocksLogDamageText, StringComparison.Ordinal);
        int start = line.LastIndexOf("] ", end, StringComparison.Ordinal);
        return start < 0 ? null : line[(start + 2)..end];
    }
}
