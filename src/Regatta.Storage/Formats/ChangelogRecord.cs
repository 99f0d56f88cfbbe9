using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core.Changes;

namespace Regatta.Storage.Formats;

/// <summary>
/// Binary format of the RocksDB keys and values of the changelog (a table's recent changes, read by watches and follower sites).
/// </summary>
/// <remarks>
/// <code>
/// key    0  u64  table revision, big-endian: bytewise order is numeric order
///        8  u32  part (number of the record within its revision), big-endian
/// value  0  u8   format, 1
///        1  u32  checksum of key, format byte and record (little-endian)
///        5  ...  record, as encoded by ChangeCodec
/// </code>
/// Format 2 has the first <c>ChangePiece</c> of the record instead. The keys of its further pieces have the piece's number (u32,
/// big-endian) appended. So does the key of a revision's <c>PieceIndex</c>, with the number 0.
/// </remarks>
internal static class ChangelogRecord
{
    internal const int KeyBytes = 12;
    internal const int HeaderBytes = 5;
    internal const int MaxKeyBytes = KeyBytes + sizeof(int);

    private const byte Format = 1;
    private const byte PieceFormat = 2;

    internal static void EncodeKey(Span<byte> target, long revision, int part)
    {
        BinaryPrimitives.WriteInt64BigEndian(target, revision);
        BinaryPrimitives.WriteInt32BigEndian(target[8..], part);
    }

    /// <param name="target">Has room for <see cref="MaxKeyBytes"/>.</param>
    internal static Span<byte> EncodePieceKey(Span<byte> target, long revision, int part, int piece)
    {
        EncodeKey(target, revision, part);
        BinaryPrimitives.WriteInt32BigEndian(target[KeyBytes..], piece);
        return target[..(piece == 0 && part != PieceIndex.Part ? KeyBytes : MaxKeyBytes)];
    }

    /// <summary>Whether the key is that of a whole record or of its first piece.</summary>
    internal static bool StartsRecord(ReadOnlySpan<byte> key) => key.Length != MaxKeyBytes;

    internal static bool IsPiece(ReadOnlySpan<byte> value) => value is [PieceFormat, ..];

    /// <exception cref="StorageCorruptionException">The key is not a changelog key.</exception>
    internal static (long Revision, int Part) DecodeKey(ReadOnlySpan<byte> key, string directory)
    {
        if (key.Length is not (KeyBytes or MaxKeyBytes))
            throw FormatError.Of(directory, "changelog", key, $"has a key of {key.Length} bytes instead of {KeyBytes}");
        return (BinaryPrimitives.ReadInt64BigEndian(key), BinaryPrimitives.ReadInt32BigEndian(key[8..]));
    }

    internal static void Encode(Span<byte> target, ReadOnlySpan<byte> key, ReadOnlySpan<byte> record, bool isPiece = false)
    {
        target[0] = isPiece ? PieceFormat : Format;
        BinaryPrimitives.WriteUInt32LittleEndian(target[1..], Checksum(key, target[0], record));
        record.CopyTo(target[HeaderBytes..]);
    }

    /// <exception cref="StorageCorruptionException">The value is damaged, or belongs to another key.</exception>
    internal static ReadOnlySpan<byte> Decode(ReadOnlySpan<byte> value, ReadOnlySpan<byte> key, string directory)
    {
        if (value.Length < HeaderBytes || value[0] is not (Format or PieceFormat))
            throw FormatError.Of(directory, "changelog", key, "has no known format");
        ReadOnlySpan<byte> record = value[HeaderBytes..];
        if (BinaryPrimitives.ReadUInt32LittleEndian(value[1..]) != Checksum(key, value[0], record))
            throw FormatError.Of(directory, "changelog", key, "does not have the checksum it was written with");
        return record;
    }

    private static uint Checksum(ReadOnlySpan<byte> key, byte format, ReadOnlySpan<byte> record)
    {
        Span<byte> hashInput = stackalloc byte[key.Length + 9];
        key.CopyTo(hashInput);
        hashInput[key.Length] = format;
        BinaryPrimitives.WriteUInt64LittleEndian(hashInput[(key.Length + 1)..], XxHash3.HashToUInt64(record));
        return (uint)XxHash3.HashToUInt64(hashInput);
    }
}
