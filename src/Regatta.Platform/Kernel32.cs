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

    private const int FileIdInfo = 18;

    internal static string? TryGetFileId(string path)
    {
        // FILE_ID_INFO has the volume's serial number in 8 bytes, and the file's id in 16.
        Span<byte> info = stackalloc byte[24];
        using SafeHandle file = File.OpenHandle(path, share: FileShare.ReadWrite);
        return GetFileInformationByHandleEx(file, FileIdInfo, info, info.Length) ? Convert.ToHexString(info) : null;
    }

    [LibraryImport("kernel32")]
    internal static partial nint GetStdHandle(int stream);

    [LibraryImport("kernel32", SetLastError = true)]
    [return: MarshalAs(UnmanagedType.Bool)]
    internal static partial bool WriteFile(nint file, ReadOnlySpan<byte> buffer, int count, out int written, nint overlapped);

    [LibraryImport("kernel32", SetLastError = true)]
    [return: MarshalAs(UnmanagedType.Bool)]
    internal static partial bool FlushFileBuffers(SafeHandle file);

    [LibraryImport("kernel32")]
    [return: MarshalAs(UnmanagedType.Bool)]
    private static partial bool GetFileInformationByHandleEx(SafeHandle file, int kind, Span<byte> info, int size);
}
