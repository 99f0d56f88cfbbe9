namespace Regatta.Storage.Files;

/// <summary>Measures the free space of the file system that contains a path.</summary>
public static class FreeSpace
{
    /// <summary>
    /// Bytes that this process may still write to the file system of <paramref name="path"/> (without what is reserved for root).
    /// The path must exist. Thread-safe; one system call.
    /// </summary>
    /// <exception cref="IOException">The path does not exist or its file system cannot be queried.</exception>
    public static long BytesAvailable(string path)
    {
        string full = Path.GetFullPath(path);
        if (!Path.Exists(full)) throw new DirectoryNotFoundException($"{full} does not exist: its free space cannot be measured");
        return new DriveInfo(full).AvailableFreeSpace;
    }

    /// <summary><see cref="BytesAvailable"/> and the size of the file system; null if it cannot be queried.</summary>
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
