using System.Buffers;
using System.IO.Hashing;
using Microsoft.Win32.SafeHandles;

namespace Regatta.Tables.Snapshots;

/// <param name="Name">A file name without a directory; see <see cref="IsSafeName"/> for the allowed characters.</param>
/// <param name="Hash">The 128-bit XXH3 hash of the file's content.</param>
public readonly record struct SnapshotFile(string Name, long Bytes, UInt128 Hash)
{
    internal const int MaxNameLength = 100;
    private const int HashBufferBytes = 128 << 10;

    private static readonly SearchValues<char> SafeNameChars = SearchValues.Create(
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.");

    /// <summary>Allows only letters, digits, '-', '_' and '.', and no leading dot. All RocksDB file names qualify.</summary>
    internal static bool IsSafeName(string name) =>
        name.Length is > 0 and <= MaxNameLength && name[0] != '.' && !name.AsSpan().ContainsAnyExcept(SafeNameChars);

    internal static SnapshotFile FromPath(string path, CancellationToken cancellationToken)
    {
        XxHash128 hash = new();
        byte[] buffer = ArrayPool<byte>.Shared.Rent(HashBufferBytes);
        try
        {
            using SafeFileHandle file = File.OpenHandle(
                path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite | FileShare.Delete, FileOptions.SequentialScan);
            long bytes = 0;
            while (RandomAccess.Read(file, buffer, bytes) is > 0 and var read)
            {
                cancellationToken.ThrowIfCancellationRequested();
                hash.Append(buffer.AsSpan(0, read));
                bytes += read;
            }

            return new SnapshotFile(Path.GetFileName(path), bytes, hash.GetCurrentHashAsUInt128());
        }
        finally
        {
            ArrayPool<byte>.Shared.Return(buffer);
        }
    }
}
