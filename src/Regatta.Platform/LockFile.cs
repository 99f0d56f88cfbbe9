using System.Text;
using Microsoft.Win32.SafeHandles;

namespace Regatta.Platform;

/// <summary>
/// An exclusive file lock, effective both across processes and within this one. The operating system releases it when the process exits.
/// The file is not deleted, and contains the id of the last process that held the lock.
/// </summary>
public static class LockFile
{
    /// <summary>Tries to lock the file without waiting. Creates the file if necessary.</summary>
    /// <returns>An object that releases the lock when disposed, or null if the file is already locked.</returns>
    /// <exception cref="IOException">The file cannot be written or locked.</exception>
    /// <exception cref="UnauthorizedAccessException">This process has no permission to write the file.</exception>
    public static IDisposable? TryAcquire(string path)
    {
        FileStream? file = null;
        try
        {
            // On Windows, FileShare.Read already excludes other writers. On Unix, .NET would map it to a shared lock, so use None there.
            file = FileModes.OpenPrivate(path, FileMode.OpenOrCreate, OperatingSystem.IsWindows() ? FileShare.Read : FileShare.None);
            // Call flock directly, because .NET ignores most errors of its own flock call, and an environment variable can disable it.
            if (!OperatingSystem.IsWindows() && LibC.Lock(file.SafeFileHandle, LibC.LockExclusiveNonBlocking) != 0)
                throw SystemError.CreateException("flock", path);
            file.SetLength(0);
            file.Write(Encoding.ASCII.GetBytes($"{Environment.ProcessId}\n"));
            return file;
        }
        catch (IOException e)
        {
            file?.Dispose();
            if (e.HResult == (OperatingSystem.IsWindows() ? Kernel32.SharingViolation : LibC.WouldBlock))
                return null;
            throw;
        }
    }

    /// <returns>The id of the process that holds the lock, or null if the holder has not written its id yet.</returns>
    public static int? ReadOwnerPid(string path)
    {
        using SafeFileHandle file = OperatingSystem.IsWindows() ? File.OpenHandle(path, share: FileShare.ReadWrite) : LibC.OpenToRead(path);
        Span<byte> text = stackalloc byte[16];
        return int.TryParse(text[..RandomAccess.Read(file, text, 0)], out int id) ? id : null;
    }
}
