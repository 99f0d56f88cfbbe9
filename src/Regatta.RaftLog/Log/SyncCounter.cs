using System.Buffers.Binary;
using System.IO.Hashing;
using Microsoft.Win32.SafeHandles;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Detects the loss of synced records at the end of the Raft log, by counting group commits (synced write batches) in a file outside the
/// database. RocksDB takes a damaged length in its write-ahead log for an interrupted write, and opens without the records after it, even
/// acknowledged ones. Each group commit stores its number, so a number below this count means damage. The file is written after the sync
/// and never synced itself. After a power loss its count may be too low, which is safe.
/// </summary>
internal sealed class SyncCounter : IDisposable
{
    private const string FileName = "SYNCED";
    private const int Bytes = 2 * sizeof(ulong);

    private readonly SafeFileHandle _file;

    private long _count;

    private SyncCounter(SafeFileHandle file, long count)
    {
        _file = file;
        _count = count;
    }

    /// <summary>At least this many group commits were synced. May be read from any thread.</summary>
    public long Count => Volatile.Read(ref _count);

    /// <exception cref="InvalidDataException">The file is damaged.</exception>
    public static SyncCounter Open(string directory)
    {
        string path = Path.Combine(directory, FileName);
        SafeFileHandle file = File.OpenHandle(path, FileMode.OpenOrCreate, FileAccess.ReadWrite, FileShare.Read);
        Span<byte> content = stackalloc byte[Bytes];
        content.Clear();
        int read = RandomAccess.Read(file, content, 0);
        // A power loss right after the file was made leaves it empty or full of zeros.
        if (!content.ContainsAnyExcept((byte)0))
            return new SyncCounter(file, 0);
        if (read == Bytes && BinaryPrimitives.ReadUInt64LittleEndian(content) == XxHash3.HashToUInt64(content[sizeof(ulong)..]))
            return new SyncCounter(file, BinaryPrimitives.ReadInt64LittleEndian(content[sizeof(ulong)..]));
        file.Dispose();
        throw new InvalidDataException(
            $"The file '{path}' is damaged: its checksum does not match. It records how much of the Raft log was synced. "
                + "Check the disk first. The node starts without this file, but then cannot detect missing entries at the end of its log.");
    }

    public void Advance(long count)
    {
        Span<byte> content = stackalloc byte[Bytes];
        BinaryPrimitives.WriteInt64LittleEndian(content[sizeof(ulong)..], count);
        BinaryPrimitives.WriteUInt64LittleEndian(content, XxHash3.HashToUInt64(content[sizeof(ulong)..]));
        RandomAccess.Write(_file, content, 0);
        Volatile.Write(ref _count, count);
    }

    public void Dispose() => _file.Dispose();
}
