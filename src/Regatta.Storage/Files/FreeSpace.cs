namespace Regatta.Storage.Files;

/// <summary>Measures the free space of the file system that contains a path.</summary>
public static class FreeSpace
{
    /// <summary>
    /// Returns the free bytes on the file system that contains <paramref name="path"/>, excluding space reserved for root. Thread-safe, and
    /// costs one system call.
    /// </summary>
    /// <exception cref="IOException">The path does not exist or its file system cannot be queried.</exception>
    public static long BytesAvailable(string path)
    {
        string full = Path.GetFullPath(path);
        if (!Path.Exists(full)) throw new DirectoryNotFoundException($"{full} does not exist: its free space cannot be measured");
        return new DriveInfo(full).AvailableFreeSpace;
    }

    /// <summary>Returns the available and total bytes of the file system that contains the path, or null if the query fails.</summary>
    public static (long Available, long Total)? Measure(string path)
    {
        try
        {
            return (BytesAvailable(path), new DriveInfo(Path.GetFullPath(path)).TotalSize);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return null;
        }
    }
}
