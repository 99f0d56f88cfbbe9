using System.Runtime.InteropServices;

namespace Regatta.Cli.Files;

/// <summary>File operations that .NET lacks. They throw <see cref="IOException"/>.</summary>
internal static partial class Posix
{
    private const int WorkingDirectory = -100;

    // struct statx has the same layout on all architectures.
    private const int StatusBytes = 256;
    private const int ModeAt = 28;
    private const uint StatusType = 1;
    private const int TypeMask = 0xF000;
    private const int RegularFile = 0x8000;

    /// <summary>Whether a file is a pipe, a socket or a device. Only detected on Linux.</summary>
    public static bool IsSpecial(string file)
    {
        if (!OperatingSystem.IsLinux())
            return false;
        Span<byte> status = stackalloc byte[StatusBytes];
        Check(StatusNative(WorkingDirectory, file, 0, StatusType, status), "inspect", file);
        return (BitConverter.ToUInt16(status[ModeAt..]) & TypeMask) != RegularFile;
    }

    /// <returns>False if the link was not created, for example because the file system has no hard links.</returns>
    public static bool TryHardLink(string existing, string added) => LinkNative(existing, added) == 0;

    /// <summary>Replaces the target atomically, even if both are symbolic links to directories.</summary>
    public static void Rename(string source, string target) => Check(RenameNative(source, target), "replace", target);

    private static void Check(int result, string verb, string path)
    {
        if (result != 0)
            throw new IOException($"cannot {verb} {path}: {Marshal.GetLastPInvokeErrorMessage()}");
    }

    [LibraryImport("libc", EntryPoint = "statx", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    private static partial int StatusNative(int directory, string path, int flags, uint wanted, Span<byte> status);

    [LibraryImport("libc", EntryPoint = "link", StringMarshalling = StringMarshalling.Utf8)]
    private static partial int LinkNative(string existing, string added);

    [LibraryImport("libc", EntryPoint = "rename", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    private static partial int RenameNative(string source, string target);
}
