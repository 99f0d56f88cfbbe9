using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Storage.DataDirectory;

/// <summary>Locks a data directory against other processes, and against a second node in this process.</summary>
internal static class DirectoryLock
{
    /// <exception cref="StorageRefusedException">Another node has the lock.</exception>
    internal static IDisposable Acquire(string path)
    {
        try
        {
            if (LockFile.TryAcquire(path) is { } fileLock) return fileLock;
        }
        catch (UnauthorizedAccessException e)
        {
            throw new IOException($"{e.Message} The data directory cannot be locked: check its permissions.", e);
        }

        throw new StorageRefusedException(
            $"{DurableFile.Parent(path)} is in use by {(LockFile.ReadOwnerPid(path) is { } id ? $"process {id}" : "another process")}: "
                + "one node at a time may use a data directory. Stop the other one or choose another directory.");
    }
}
