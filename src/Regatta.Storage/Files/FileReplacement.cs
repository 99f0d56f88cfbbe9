using Regatta.Platform;

namespace Regatta.Storage.Files;

/// <summary>
/// Replaces a file atomically and durably: after a crash, it has its old content or all of the new one. Disposing without
/// <see cref="Commit"/> deletes the temporary file. Not thread-safe.
/// </summary>
/// <param name="temporaryFile">A new, unbuffered file on the target's file system. The caller chooses its name and permissions.</param>
public sealed class FileReplacement(string path, FileStream temporaryFile) : IDisposable
{
    private bool _isRenamed;

    /// <summary>Takes the new content.</summary>
    public FileStream Stream => temporaryFile;

    /// <summary>Uses the file <c>path.tmp</c>, so only one caller at a time may replace the target.</summary>
    public static FileReplacement Begin(string path) =>
        new(path, new FileStream(path + ".tmp", FileMode.Create, FileAccess.Write, FileShare.None, bufferSize: 0));

    /// <exception cref="IOException">The new content is not known to be durable.</exception>
    public void Commit()
    {
        DurableFile.Sync(temporaryFile.SafeFileHandle, temporaryFile.Name);
        temporaryFile.Dispose();
        FileSystem.Replace(temporaryFile.Name, path);
        _isRenamed = true;
        DurableFile.SyncDirectory(DurableFile.Parent(Path.GetFullPath(path)));
    }

    public void Dispose()
    {
        temporaryFile.Dispose();
        if (_isRenamed)
            return;
        try
        {
            File.Delete(temporaryFile.Name);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // This must not hide the failure that prevented the commit: after a failed sync, the caller must stop.
        }
    }
}
