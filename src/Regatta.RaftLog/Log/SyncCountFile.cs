using System.Buffers.Binary;
using System.IO.Hashing;
using Microsoft.Win32.SafeHandles;
using Regatta.Storage.Files;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Detects the loss of synced records from the end of the Raft log, by counting the log's synced write batches (group commits) in a
/// separate file.
/// </summary>
/// <remarks>
/// RocksDB mistakes a damaged length field in its write-ahead log for an interrupted write, and silently drops all later records. To detect
/// this, each batch also stores its sequence number in the database. If that number is below the file's count, records were lost. The file
/// is updated after each sync, and synced only when the log is idle. A power loss can only make its count too low, which is safe.
/// </remarks>
internal sealed class SyncCountFile : IDisposable
{
    private const string FileName = "SYNCED";
    private const int FileBytes = 2 * sizeof(ulong);

    private readonly SafeFileHandle _file;
    private readonly string _path;

    private long _count;

    private SyncCountFile(SafeFileHandle file, string path, long count)
    {
        _file = file;
        _path = path;
        _count = count;
    }

    /// <summary>A lower bound on the number of write batches that have been synced to the Raft log. May be read from any thread.</summary>
    public long Count => Volatile.Read(ref _count);

    /// <summary>Returns what is wrong if the file of an existing log is missing or has no count, and otherwise null.</summary>
    public static string? FindLoss(string directory)
    {
        string path = Path.Combine(directory, FileName);
        if (!File.Exists(path))
            return $"the file '{path}' is missing";
        using SafeFileHandle file = File.OpenHandle(path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite);
        Span<byte> content = stackalloc byte[FileBytes];
        int read = RandomAccess.Read(file, content, 0);
        return content[..read].ContainsAnyExcept((byte)0) ? null : $"the file '{path}' is empty";
    }

    /// <exception cref="InvalidDataException">The file is damaged.</exception>
    public static SyncCountFile Open(string directory)
    {
        string path = Path.Combine(directory, FileName);
        SafeFileHandle file = File.OpenHandle(path, FileMode.OpenOrCreate, FileAccess.ReadWrite, FileShare.Read);
        Span<byte> content = stackalloc byte[FileBytes];
        content.Clear();
        int read = RandomAccess.Read(file, content, 0);
        // Treat an empty or all-zero file as new. A power loss just after the file was created can leave it in that state.
        if (!content.ContainsAnyExcept((byte)0))
            return new SyncCountFile(file, path, 0);
        if (read == FileBytes && BinaryPrimitives.ReadUInt64LittleEndian(content) == XxHash3.HashToUInt64(content[sizeof(ulong)..]))
            return new SyncCountFile(file, path, BinaryPrimitives.ReadInt64LittleEndian(content[sizeof(ulong)..]));
        file.Dispose();
        throw RaftLogStore.DamageError(directory, $"the checksum of the file '{path}' does not match");
    }

    public void Advance(long count)
    {
        Span<byte> content = stackalloc byte[FileBytes];
        BinaryPrimitives.WriteInt64LittleEndian(content[sizeof(ulong)..], count);
        BinaryPrimitives.WriteUInt64LittleEndian(content, XxHash3.HashToUInt64(content[sizeof(ulong)..]));
        RandomAccess.Write(_file, content, 0);
        Volatile.Write(ref _count, count);
    }

    public void Sync() => DurableFile.Sync(_file, _path);

    public void Dispose() => _file.Dispose();
}
