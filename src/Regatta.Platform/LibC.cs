using System.Runtime.InteropServices;
using Microsoft.Win32.SafeHandles;

namespace Regatta.Platform;

/// <summary>
/// C library functions of Linux and macOS that .NET does not expose, or whose errors it ignores. The constants are the same on x86-64 and
/// arm64.
/// </summary>
/// <remarks>Never pass a variadic argument, such as the mode of <c>open</c>: on Apple's arm64, .NET puts it in the wrong place.</remarks>
internal static partial class LibC
{
    internal const int ErrnoInterrupted = 4;
    internal const int ErrnoBrokenPipe = 32;
    internal const int GetDescriptorFlags = 1;
    internal const int LockExclusiveNonBlocking = 2 | 4;
    internal const short PollWritable = 4;
    internal const int SignalHangup = 1;
    internal const int SignalBrokenPipe = 13;
    internal const nint DefaultSignalAction = 0;

    internal const int LinuxFadviseDontNeed = 4;
    internal const int MacFullSync = 51;
    internal const int MacNotSupported = 45;

    private const int LinuxAtFdCwd = -100;
    private const uint MacAttributeGroups = 5;
    private const uint MacAttributeFileId = 0x200_0000;

    internal static int WouldBlock => OperatingSystem.IsMacOS() ? 35 : 11;

    internal static int RlimitNoFile => OperatingSystem.IsMacOS() ? 8 : 7;

    private static int ReadOnlyCloseOnExec => OperatingSystem.IsMacOS() ? 0x100_0000 : 0x8_0000;

    /// <summary>Unlike .NET's file APIs, this can open directories and locked files.</summary>
    internal static SafeFileHandle OpenToRead(string path)
    {
        if (Open(path, ReadOnlyCloseOnExec) is >= 0 and int descriptor)
            return new SafeFileHandle(descriptor, ownsHandle: true);
        throw SystemError.CreateException("open", path);
    }

    /// <summary>Reads a file's metadata with <c>statx</c>. Linux only.</summary>
    internal static bool TryGetStatus(string path, uint mask, out FileStatus status) =>
        Status(LinuxAtFdCwd, path, 0, mask, out status) == 0;

    internal static string? MacTryGetFileId(string path)
    {
        // struct attrlist has the number of groups, and a mask for each. The reply has its length in 4 bytes, and the id in 8.
        Span<byte> reply = stackalloc byte[12];
        if (MacGetAttributes(path, [MacAttributeGroups, MacAttributeFileId, 0, 0, 0, 0], reply, (nuint)reply.Length, 0) != 0)
            return null;
        return Convert.ToHexString(reply[4..]);
    }

    /// <param name="arguments">Begins with the program's name, and ends with null.</param>
    [LibraryImport("libc", EntryPoint = "execv", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int Execute(string program, string?[] arguments);

    [LibraryImport("libc", EntryPoint = "fsync", SetLastError = true)]
    internal static partial int Sync(SafeFileHandle file);

    [LibraryImport("libc", EntryPoint = "syncfs", SetLastError = true)]
    internal static partial int LinuxSyncFileSystem(SafeFileHandle file);

    [LibraryImport("libc", EntryPoint = "posix_fadvise")]
    internal static partial int LinuxAdvise(SafeFileHandle file, long offset, long length, int advice);

    [LibraryImport("libc", EntryPoint = "fcntl", SetLastError = true)]
    internal static partial int Fcntl(SafeFileHandle file, int command);

    [LibraryImport("libc", EntryPoint = "fcntl")]
    internal static partial int Fcntl(int descriptor, int command);

    [LibraryImport("libc", EntryPoint = "flock", SetLastError = true)]
    internal static partial int Lock(SafeFileHandle file, int operation);

    [LibraryImport("libc", EntryPoint = "rename", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int Rename(string source, string target);

    [LibraryImport("libc", EntryPoint = "lchown", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int SetOwnerOfLink(string path, uint user, uint group);

    [LibraryImport("libc", EntryPoint = "getrlimit", SetLastError = true)]
    internal static partial int GetLimit(int resource, out ResourceLimit limit);

    [LibraryImport("libc", EntryPoint = "write", SetLastError = true)]
    internal static partial nint Write(int descriptor, ReadOnlySpan<byte> buffer, nuint count);

    [LibraryImport("libc", EntryPoint = "setenv", StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int SetVariable(string name, string value, int overwrite);

    [LibraryImport("libc", EntryPoint = "unsetenv", StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int UnsetVariable(string name);

    [LibraryImport("libc", EntryPoint = "signal")]
    internal static partial nint SetSignalAction(int signal, nint action);

    [LibraryImport("libc", EntryPoint = "_exit")]
    internal static partial void Exit(int code);

    [LibraryImport("libc", EntryPoint = "poll")]
    internal static partial int Poll(ref PollEntry entries, nuint count, int timeout);

    [LibraryImport("libc", EntryPoint = "open", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    private static partial int Open(string path, int flags);

    [LibraryImport("libc", EntryPoint = "statx", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    private static partial int Status(int directory, string path, int flags, uint wanted, out FileStatus status);

    [LibraryImport("libc", EntryPoint = "getattrlist", StringMarshalling = StringMarshalling.Utf8)]
    private static partial int MacGetAttributes(string path, ReadOnlySpan<uint> wanted, Span<byte> reply, nuint size, uint options);

    /// <summary><c>struct rlimit</c>.</summary>
    [StructLayout(LayoutKind.Sequential)]
    internal readonly struct ResourceLimit
    {
        public readonly ulong Soft;
        public readonly ulong Hard;
    }

    /// <summary><c>struct pollfd</c>.</summary>
    [StructLayout(LayoutKind.Sequential)]
    internal struct PollEntry
    {
        public int Descriptor;
        public short Events;
        public short ReturnedEvents;
    }

    /// <summary><c>struct statx</c>.</summary>
    [StructLayout(LayoutKind.Explicit, Size = 256)]
    internal readonly struct FileStatus
    {
        public const uint TypeMask = 0x1;
        public const uint OwnerMask = 0x8 | 0x10;
        public const uint InodeMask = 0x100;
        public const uint BirthTimeMask = 0x800;

        [FieldOffset(0)] public readonly uint Mask;
        [FieldOffset(20)] public readonly uint User;
        [FieldOffset(24)] public readonly uint Group;
        [FieldOffset(28)] public readonly ushort Mode;
        [FieldOffset(32)] public readonly ulong Inode;
        [FieldOffset(80)] public readonly long BirthSeconds;
        [FieldOffset(88)] public readonly uint BirthNanoseconds;

        public bool IsRegular => (Mode & 0xF000) == 0x8000;
    }
}
