namespace Regatta.Platform;

public static class FileOwners
{
    /// <summary>Gives a path the user and group of another. Does nothing unless this process runs as root on Linux.</summary>
    /// <exception cref="IOException">The system refuses.</exception>
    public static void CopyOwnerIfRoot(string source, string target)
    {
        if (!OperatingSystem.IsLinux() || !Environment.IsPrivilegedProcess)
            return;
        if (!LibC.TryGetStatus(source, LibC.FileStatus.OwnerMask, out LibC.FileStatus status))
            throw SystemError.CreateException("statx", source);
        if (status.User != 0 && LibC.SetOwnerOfLink(target, status.User, status.Group) != 0)
            throw SystemError.CreateException("lchown", target);
    }
}
