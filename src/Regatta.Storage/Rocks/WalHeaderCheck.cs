using System.Buffers.Binary;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Checks the record headers in RocksDB's MANIFEST and write-ahead logs before a database is opened. A single flipped bit can give a record
/// a type that is meant for recycled log files, which makes RocksDB 11.12 hang (facebook/rocksdb#13333). We never recycle log files, so
/// such a type always means corruption. Detecting other corruption is left to RocksDB.
/// </summary>
/// <remarks>
/// RocksDB looks at a record's type before its checksum. A file consists of blocks of 32 KiB, and each block begins with a record:
/// <c>[checksum u32][length u16][type u8][data]</c> (RocksDB's <c>db/log_format.h</c>).
/// </remarks>
public static class WalHeaderCheck
{
    private const int BlockBytes = 32 << 10;
    private const int HeaderBytes = 7;

    /// <summary>Searches the current MANIFEST and the write-ahead logs for damaged record headers. Read-only and thread-safe.</summary>
    /// <returns>What is damaged, with the file's name. Null if nothing was found, or if the files cannot be read.</returns>
    public static string? FindDamage(string directory)
    {
        try
        {
            // Check only the MANIFEST that CURRENT names: RocksDB ignores the others, which a crash can leave incomplete. Like RocksDB,
            // accept a slash before the name.
            string currentManifest = File.ReadAllText(Path.Combine(directory, "CURRENT")).TrimStart('/').TrimEnd('\n');
            return Directory.EnumerateFiles(directory)
                .Where(path => Path.GetFileName(path) == currentManifest || Path.GetExtension(path) == ".log")
                .Select(FindDamageInFile)
                .FirstOrDefault(static damage => damage is not null);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // Ignore read errors. They are expected if the database is new or open elsewhere. In any other case, RocksDB will report the
            // same error.
            return null;
        }
    }

    private static string? FindDamageInFile(string path)
    {
        using FileStream file = new(path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite, bufferSize: 0);
        byte[] block = new byte[BlockBytes];
        for (int length = BlockBytes; length == BlockBytes;)
        {
            length = file.ReadAtLeast(block, BlockBytes, throwOnEndOfStream: false);
            if (HasRecycledType(block.AsSpan(0, length)))
                return $"the file '{path}' has a damaged record before byte {file.Position}";
        }

        return null;
    }

    private static bool HasRecycledType(ReadOnlySpan<byte> block)
    {
        for (int offset = 0; offset + HeaderBytes <= block.Length;)
        {
            (int length, byte type) = (BinaryPrimitives.ReadUInt16LittleEndian(block[(offset + 4)..]), block[offset + 6]);
            if (type is (>= 5 and <= 8) or 11 or 131)
                return true;
            // A zero header marks unwritten space. Skip the rest of the block, as RocksDB does.
            if (type == 0 && length == 0)
                break;
            offset += HeaderBytes + length;
        }

        return false;
    }
}
