namespace Regatta.Platform;

/// <summary>Unix permissions. They have no effect on Windows, where a file inherits the access rules of its directory.</summary>
public static class FileModes
{
    public const UnixFileMode PrivateFile = UnixFileMode.UserRead | UnixFileMode.UserWrite;
    public const UnixFileMode PrivateDirectory = PrivateFile | UnixFileMode.UserExecute;

    /// <summary>Opens a file for writing, without a buffer. If that creates the file, only its owner has access.</summary>
    public static FileStream OpenPrivate(string path, FileMode mode, FileShare share) => Open(path, mode, share, PrivateFile);

    /// <summary>Creates a file for writing, without a buffer. Its group has the access that the umask allows; others have none.</summary>
    public static FileStream CreateForGroup(string path) =>
        Open(path, FileMode.CreateNew, FileShare.None, PrivateFile | UnixFileMode.GroupRead | UnixFileMode.GroupWrite);

    /// <summary>Creates a private file that disappears when it is closed, even if the process is killed.</summary>
    public static FileStream CreateTemporary(string directory)
    {
        string path = Path.Combine(directory, "regatta-" + Path.GetRandomFileName());
        if (OperatingSystem.IsWindows())
            return new FileStream(path, FileMode.CreateNew, FileAccess.ReadWrite, FileShare.None, bufferSize: 0, FileOptions.DeleteOnClose);
        FileStream file = new(
            path, new FileStreamOptions { Mode = FileMode.CreateNew, Access = FileAccess.ReadWrite, UnixCreateMode = PrivateFile });
        File.Delete(path);
        return file;
    }

    /// <summary>Removes all permissions for "others", like <c>chmod o-rwx</c>. Does nothing if another user owns the path.</summary>
    public static void RemoveWorldPermissions(string path)
    {
        const UnixFileMode Others = UnixFileMode.OtherRead | UnixFileMode.OtherWrite | UnixFileMode.OtherExecute;
        if (OperatingSystem.IsWindows())
            return;
        try
        {
            UnixFileMode mode = File.GetUnixFileMode(path);
            if ((mode & Others) != 0)
                File.SetUnixFileMode(path, mode & ~Others);
        }
        catch (UnauthorizedAccessException)
        {
            // Another user owns the path, as is common for the root of a mounted volume. Leave its permissions unchanged.
        }
    }

    public static void CopyPermissions(string source, string target)
    {
        if (!OperatingSystem.IsWindows())
            File.SetUnixFileMode(target, File.GetUnixFileMode(source));
    }

    public static void Set(string path, UnixFileMode mode)
    {
        if (!OperatingSystem.IsWindows())
            File.SetUnixFileMode(path, mode);
    }

    private static FileStream Open(string path, FileMode mode, FileShare share, UnixFileMode permissions)
    {
        FileStreamOptions options = new() { Mode = mode, Access = FileAccess.Write, Share = share, BufferSize = 0 };
        if (!OperatingSystem.IsWindows())
            options.UnixCreateMode = permissions;
        return new FileStream(path, options);
    }
}
