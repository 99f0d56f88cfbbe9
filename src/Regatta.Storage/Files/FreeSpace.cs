namespace Regatta.Storage.Files;

public static class FreeSpace
{
    /// <summary>
    /// Returns the free bytes on the file system that contains <paramref name="path"/>, excluding space reserved for root. Thread-safe, and
    /// costs one system call.
    /// </summary>
    /// <exception cref="IOException">The path does not exist or its file system cannot be queried.</exception>
    public static long BytesAvailable(string path)
    {
        string fullPath = Path.GetFullPath(path);
        if (!Path.Exists(fullPath)) throw new DirectoryNotFoundException($"{fullPath} does not exist: its free space cannot be measured");
        return new DriveInfo(fullPath).AvailableFreeSpace;
    }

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
