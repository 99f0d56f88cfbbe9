using System.Runtime.InteropServices;

namespace Regatta.Storage;

/// <summary>
/// P/Invoke declarations of the system calls that .NET lacks (on directories, flock) or whose errors it swallows (fsync). Linux only. The
/// caller checks every result and reads errno with <see cref="Marshal.GetLastPInvokeError"/>.
/// </summary>
internal static partial class LibC
{
    // Values of Linux on x86-64 and arm64, where they are equal.
    internal const int ReadOnly = 0;
    internal const int ReadWriteCreate = 0x2 | 0x40;
    internal const int CloseOnExec = 0x80000;
    internal const int LockExclusive = 2;
    internal const int LockNonBlocking = 4;
    internal const int Interrupted = 4;
    internal const int WouldBlock = 11;
    internal const int WorkingDirectory = -100;

    // struct statx
    internal const int StatusBytes = 256;
    internal const int InodeAt = 32;
    internal const int BirthAt = 80;
    internal const uint StatusInode = 0x100;
    internal const uint StatusBirth = 0x800;
    private const int FileLimit = 7;

    [LibraryImport("libc", EntryPoint = "open", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int Open(string path, int flags, int mode);

    [LibraryImport("libc", EntryPoint = "close", SetLastError = true)]
    internal static partial int Close(int descriptor);

    [LibraryImport("libc", EntryPoint = "fsync", SetLastError = true)]
    internal static partial int Sync(int descriptor);

    [LibraryImport("libc", EntryPoint = "flock", SetLastError = true)]
    internal static partial int Lock(int descriptor, int operation);

    [LibraryImport("libc", EntryPoint = "link", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int Link(string existing, string added);

    [LibraryImport("libc", EntryPoint = "statx", SetLastError = true, StringMarshalling = StringMarshalling.Utf8)]
    internal static partial int Status(int directory, string path, int flags, uint wanted, ref byte status);

    /// <summary>The soft limit of open files (RLIMIT_NOFILE).</summary>
    internal static long OpenFiles()
    {
        if (GetLimit(FileLimit, out ResourceLimit limit) != 0)
            throw new IOException(
                $"The limit of open files cannot be read: {Marshal.GetPInvokeErrorMessage(Marshal.GetLastPInvokeError())}.");
        return (long)Math.Min(limit.Soft, long.MaxValue);
    }

    [LibraryImport("libc", EntryPoint = "getrlimit", SetLastError = true)]
    private static partial int GetLimit(int resource, out ResourceLimit limit);

    /// <summary>The error of the last call as an exception that names the call and the file.</summary>
    internal static IOException Error(string call, string path, string consequence)
    {
        int errno = Marshal.GetLastPInvokeError();
        return new IOException($"{call} of {path} failed: {Marshal.GetPInvokeErrorMessage(errno)} (errno {errno}). {consequence}");
    }

    /// <summary>C's <c>struct rlimit</c>: the soft and hard limit that <c>getrlimit</c> returns.</summary>
    [StructLayout(LayoutKind.Sequential)]
    private readonly struct ResourceLimit
    {
        public readonly ulong Soft;
        public readonly ulong Hard;
    }
}
