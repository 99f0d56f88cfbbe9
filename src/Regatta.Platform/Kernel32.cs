using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>Windows API functions that .NET does not expose, or whose errors it ignores.</summary>
internal static partial class Kernel32
{
    internal const int StandardOutput = -11;
    internal const int BrokenPipe = 109;
    internal const int PipeClosing = 232;
    internal const int PipeNotConnected = 233;

    // These two errors are HRESULTs, for comparison with Exception.HResult.
    internal const int AccessDenied = unchecked((int)0x8007_0005);
    internal const int SharingViolation = unchecked((int)0x8007_0020);

    [LibraryImport("kernel32", EntryPoint = "CreateHardLinkW", SetLastError = true, StringMarshalling = StringMarshalling.Utf16)]
    [return: MarshalAs(UnmanagedType.Bool)]
    internal static partial bool CreateHardLink(string added, string existing, nint reserved);

    [LibraryImport("kernel32")]
    internal static partial nint GetStdHandle(int stream);

    [LibraryImport("kernel32", SetLastError = true)]
    [return: MarshalAs(UnmanagedType.Bool)]
    internal static partial bool WriteFile(nint file, ReadOnlySpan<byte> buffer, int count, out int written, nint overlapped);

    [LibraryImport("kernel32", SetLastError = true)]
    [return: MarshalAs(UnmanagedType.Bool)]
    internal static partial bool FlushFileBuffers(SafeHandle file);
}
