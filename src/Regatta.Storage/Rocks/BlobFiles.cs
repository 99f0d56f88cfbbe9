using System.Buffers;
using System.Buffers.Binary;
using System.Runtime.InteropServices;
using Regatta.Protocol.Compression;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>Lists and checks the blob files that hold separate values. RocksDB's own checks cover only SST files.</summary>
/// <remarks>
/// The layout is that of RocksDB's <c>db/blob/blob_log_format.h</c>. Integers are little-endian, and checksums are masked CRC-32C.
/// <code>
/// header  u32 magic, u32 version (1), u32 column family, then 18 zero bytes: no TTL, no compression, no expiration
/// record  u64 key length, u64 value length, u64 expiration, u32 checksum of these, u32 checksum of key and value, key, value
/// footer  u32 magic, u64 number of records, 16 bytes of expiration, u32 checksum of these
/// </code>
/// </remarks>
internal static class BlobFiles
{
    internal const string Extension = ".blob";

    private const int HeaderBytes = 30;
    private const int RecordHeaderBytes = 32;
    private const int RecordFieldBytes = 24;
    private const int FooterBytes = 32;

    private static ReadOnlySpan<byte> HeaderStart => [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0, (byte)Family.Values];

    /// <summary>Lists the blob files that an open database needs, oldest first.</summary>
    internal static List<LiveFile> List(nint database, string directory)
    {
        nint options = rocksdb_livefiles_storage_info_options_create();
        // With any lower limit, the call would flush the database.
        rocksdb_livefiles_storage_info_options_set_wal_size_for_flush(options, ulong.MaxValue);
        nint files = rocksdb_get_livefiles_storage_info(database, options, out nint error);
        rocksdb_livefiles_storage_info_options_destroy(options);
        if (error != 0) throw RocksError.ForCheck(RocksError.TakeMessage(error), directory);

        List<LiveFile> blobFiles = [];
        for (nuint i = 0; i < rocksdb_livefiles_storage_info_count(files); i++)
        {
            string name = Marshal.PtrToStringUTF8(rocksdb_livefiles_storage_info_relative_filename(files, i))!;
            if (IsBlobFile(name))
                blobFiles.Add(new LiveFile(Family.Values, Level: 0, name, (long)rocksdb_livefiles_storage_info_size(files, i)));
        }

        rocksdb_livefiles_storage_info_destroy(files);
        return [.. blobFiles.OrderBy(static file => file.Number)];
    }

    internal static bool IsBlobFile(string path) => Path.GetExtension(path) == Extension;

    /// <summary>Checks that the file exists and has its length.</summary>
    /// <exception cref="StorageCorruptionException">It does not.</exception>
    internal static void VerifyLength(string directory, LiveFile file)
    {
        FileInfo stored = new(Path.Join(directory, file.Name));
        if (!stored.Exists) throw RocksError.Corrupt(directory, $"the file {file.Name} is missing");
        if (stored.Length != file.Bytes)
            throw RocksError.Corrupt(directory, $"the file {file.Name} has {stored.Length} bytes instead of {file.Bytes}");
    }

    /// <summary>Checks every byte of the file.</summary>
    /// <exception cref="StorageCorruptionException">The file is missing, damaged or unreadable.</exception>
    internal static void Verify(string directory, LiveFile file)
    {
        VerifyLength(directory, file);
        using FileStream stream = new(
            Path.Join(directory, file.Name), FileMode.Open, FileAccess.Read, FileShare.ReadWrite | FileShare.Delete, bufferSize: 0);
        try
        {
            if (!IsIntact(stream))
                throw RocksError.Corrupt(directory, $"the file {file.Name} has a wrong checksum before byte {stream.Position}");
        }
        catch (IOException e)
        {
            throw RocksError.Corrupt(directory, $"the file {file.Name} cannot be read ({e.Message})");
        }
    }

    private static bool IsIntact(FileStream file)
    {
        Span<byte> header = stackalloc byte[HeaderBytes];
        file.ReadExactly(header);
        if (!header.StartsWith(HeaderStart) || header[HeaderStart.Length..].ContainsAnyExcept((byte)0)) return false;

        for (long end = file.Length - FooterBytes; file.Position < end;)
        {
            if (!IsRecordIntact(file)) return false;
        }

        Span<byte> footer = stackalloc byte[FooterBytes];
        file.ReadExactly(footer);
        return HasChecksum(footer[..^sizeof(uint)], footer[^sizeof(uint)..]);
    }

    private static bool IsRecordIntact(FileStream file)
    {
        Span<byte> header = stackalloc byte[RecordHeaderBytes];
        file.ReadExactly(header);
        if (!HasChecksum(header[..RecordFieldBytes], header[RecordFieldBytes..])) return false;

        long length = BinaryPrimitives.ReadInt64LittleEndian(header) + BinaryPrimitives.ReadInt64LittleEndian(header[sizeof(long)..]);
        if (length < 0 || length > Math.Min(file.Length, Array.MaxLength)) return false;

        byte[] buffer = ArrayPool<byte>.Shared.Rent((int)length);
        try
        {
            file.ReadExactly(buffer, 0, (int)length);
            return HasChecksum(buffer.AsSpan(0, (int)length), header[^sizeof(uint)..]);
        }
        finally
        {
            ArrayPool<byte>.Shared.Return(buffer);
        }
    }

    private static bool HasChecksum(ReadOnlySpan<byte> bytes, ReadOnlySpan<byte> checksum) =>
        MaskedCrc32C.Compute(bytes) == BinaryPrimitives.ReadUInt32LittleEndian(checksum);
}
