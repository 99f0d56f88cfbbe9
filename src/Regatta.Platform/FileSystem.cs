using System.Runtime.Versioning;
using Microsoft.Win32.SafeHandles;
using static Regatta.Platform.LibC.FileStatus;

namespace Regatta.Platform;

/// <summary>File operations that differ between operating systems. They throw <see cref="IOException"/> on failure. Thread-safe.</summary>
public static class FileSystem
{
    private static readonly TimeSpan RenameRetryTimeout = TimeSpan.FromSeconds(5);

    /// <summary>
    /// Whether this operating system lets unprivileged users create a symbolic link to a directory and <see cref="Replace"/> it atomically.
    /// </summary>
    [UnsupportedOSPlatformGuard("windows")]
    public static bool CanReplaceSymlinks => !OperatingSystem.IsWindows();

    /// <summary>
    /// Whether Windows file name rules apply, under which names such as <c>NUL</c> and <c>a:b</c> are not ordinary files.
    /// </summary>
    public static bool HasWindowsNameRules => OperatingSystem.IsWindows();

    /// <summary>The access with which a file must be opened for <see cref="Sync"/>.</summary>
    public static FileAccess SyncAccess => OperatingSystem.IsWindows() ? FileAccess.Write : FileAccess.Read;

    /// <summary>Writes a file's data and metadata to the disk. Unlike .NET's flush, this reports every error.</summary>
    /// <param name="path">For the error message.</param>
    public static void Sync(SafeFileHandle file, string path)
    {
        while (!TrySync(file))
        {
            if (OperatingSystem.IsWindows() || SystemError.Code != LibC.ErrnoInterrupted)
                throw SystemError.CreateException("fsync", path);
        }
    }

    /// <summary>Syncs the whole file system that contains the given directory.</summary>
    /// <returns>False if this is unsupported. It requires Linux 5.8 or later, where <c>syncfs</c> reports errors.</returns>
    public static bool TrySyncFileSystem(string directory)
    {
        if (!OperatingSystem.IsLinux() || Environment.OSVersion.Version < new Version(5, 8))
            return false;
        using SafeFileHandle handle = LibC.OpenToRead(directory);
        if (LibC.LinuxSyncFileSystem(handle) != 0)
            throw SystemError.CreateException("syncfs", directory);
        return true;
    }

    /// <summary>Advises Linux to drop a file from the page cache, so that the next read reaches the disk. Does nothing elsewhere.</summary>
    public static void DropFromPageCache(string path)
    {
        if (!OperatingSystem.IsLinux())
            return;
        try
        {
            using SafeFileHandle handle = LibC.OpenToRead(path);
            _ = LibC.LinuxAdvise(handle, 0, 0, LibC.LinuxFadviseDontNeed);
        }
        catch (IOException)
        {
            // The read reports any error that matters.
        }
    }

    /// <summary>Opens a directory for <see cref="Sync"/>.</summary>
    /// <returns>The handle, or null on Windows. Like RocksDB, we do not sync directories there.</returns>
    public static SafeFileHandle? OpenDirectory(string path) => OperatingSystem.IsWindows() ? null : LibC.OpenToRead(path);

    /// <summary>Renames a file or a symbolic link, atomically replacing the target. Does not sync the rename to disk.</summary>
    public static void Replace(string source, string target)
    {
        if (OperatingSystem.IsWindows())
            RetryWhileInUse(() => File.Move(source, target, overwrite: true));
        else if (LibC.Rename(source, target) != 0)
            throw SystemError.CreateException("replacement", target);
    }

    /// <summary>Renames a directory without syncing. On Windows, retries for a few seconds while files in it are open.</summary>
    public static void MoveDirectory(string source, string target)
    {
        if (OperatingSystem.IsWindows())
            RetryWhileInUse(() => Directory.Move(source, target));
        else
            Directory.Move(source, target);
    }

    /// <returns>False if the link was not created, for example because the file system has no hard links.</returns>
    public static bool TryHardLink(string existing, string link)
    {
        try
        {
            File.CreateHardLink(link, existing);
            return true;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return false;
        }
    }

    /// <summary>Whether a file is a pipe, a socket or a device. Only detected on Linux.</summary>
    public static bool IsSpecial(string file)
    {
        if (!OperatingSystem.IsLinux())
            return false;
        if (!LibC.TryGetStatus(file, TypeMask, out LibC.FileStatus status))
            throw SystemError.CreateException("statx", file);
        return !status.IsRegular;
    }

    /// <summary>Whether a path names a device or an open stream, as <c>/dev/stdout</c> does.</summary>
    public static bool IsDevice(string path) =>
        path.StartsWith("/dev/", StringComparison.Ordinal) && !path.StartsWith("/dev/shm/", StringComparison.Ordinal);

    /// <summary>A text that survives writes to a file and renames, but differs in a copy of the file.</summary>
    /// <returns>Null if the file system has no such identity.</returns>
    public static string? GetFileIdentity(string file)
    {
        // Copies can keep the creation time on Windows and macOS, but NTFS and APFS give each new file a new id. FAT's ids change.
        if (OperatingSystem.IsWindows())
            return Kernel32.TryGetFileId(file);
        if (OperatingSystem.IsMacOS())
            return new DriveInfo(file).DriveFormat is "apfs" or "hfs" ? LibC.MacTryGetFileId(file) : null;
        try
        {
            if (LibC.TryGetStatus(file, InodeMask | BirthTimeMask, out LibC.FileStatus status) && (status.Mask & BirthTimeMask) != 0)
                return $"{status.Inode} {status.BirthSeconds}.{status.BirthNanoseconds:d9}";
            return null;
        }
        catch (EntryPointNotFoundException)
        {
            return null;
        }
    }

    private static bool TrySync(SafeFileHandle file)
    {
        if (OperatingSystem.IsWindows())
            return Kernel32.FlushFileBuffers(file);
        // On macOS, fsync leaves data in the drive's cache, so use F_FULLFSYNC. Fall back to fsync where that is unsupported, as on network
        // file systems.
        if (OperatingSystem.IsMacOS())
            return LibC.Fcntl(file, LibC.MacFullSync) == 0 || (SystemError.Code == LibC.MacNotSupported && LibC.Sync(file) == 0);
        return LibC.Sync(file) == 0;
    }

    /// <summary>
    /// Retries a rename for a few seconds. Windows refuses it while an affected file is open, and virus scanners open every new file.
    /// </summary>
    private static void RetryWhileInUse(Action rename)
    {
        if (!SpinWait.SpinUntil(TryRename, RenameRetryTimeout))
            rename();

        bool TryRename()
        {
            try
            {
                rename();
                return true;
            }
            catch (Exception e) when (e.HResult is Kernel32.AccessDenied or Kernel32.SharingViolation)
            {
                return false;
            }
        }
    }
}
