using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Storage.Formats;

/// <summary>Binary format of the RocksDB value stored under a user key: revisions, version, checksum and the user's value.</summary>
/// <remarks>
/// <code>
/// 0   u8   format, 1
/// 1   i64  create revision   (integers are little-endian)
/// 9   i64  mod revision
/// 17  i64  version
/// 25  u32  checksum of key, the bytes before it, and value
/// 29  ...  value
/// </code>
/// Format 2, for a key with a lease, has the lease id (i64) at 25, and the rest 8 bytes later. Formats 3 and 4 are 1 and 2 for a
/// separate value: they hold its length (i32) as the value, and <see cref="SeparateValueRecord"/> says where it is.
/// Unlike RocksDB's block checksums, this checksum also protects the record in write buffers and caches, and ties
/// the value to its key.
/// </remarks>
internal static class ValueRecord
{
    private const byte UnleasedFormat = 1;
    private const byte LeasedFormat = 2;
    private const byte SeparateFormatOffset = 2;
    private const int ChecksumOffset = 25;
    private const int LeasedChecksumOffset = ChecksumOffset + sizeof(long);

    /// <summary>Returns the size of the encoded header, including the checksum.</summary>
    internal static int HeaderBytes(in RecordHeader header) => GetChecksumOffset(header.LeaseId != 0) + sizeof(uint);

    /// <summary>Returns the size of the record that <see cref="Encode"/> writes.</summary>
    internal static int EncodedBytes(in RecordHeader header, ReadOnlySpan<byte> value) =>
        HeaderBytes(header) + (header.SeparateValueBytes > 0 ? sizeof(int) : value.Length);

    /// <summary>Writes the record of a key. It leaves out a separate value.</summary>
    internal static void Encode(Span<byte> target, ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        Span<byte> content = target[HeaderBytes(header)..EncodedBytes(header, value)];
        if (header.SeparateValueBytes > 0) BinaryPrimitives.WriteInt32LittleEndian(content, header.SeparateValueBytes);
        else value.CopyTo(content);
        EncodeHeader(target, key, header, content);
    }

    /// <summary>Writes the <see cref="HeaderBytes"/> that come before <paramref name="value"/>.</summary>
    internal static void EncodeHeader(Span<byte> target, ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        int checksumOffset = GetChecksumOffset(header.LeaseId != 0);
        target[0] = header.LeaseId == 0 ? UnleasedFormat : LeasedFormat;
        if (header.SeparateValueBytes > 0) target[0] += SeparateFormatOffset;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], header.CreateRevision);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], header.ModRevision);
        BinaryPrimitives.WriteInt64LittleEndian(target[17..], header.Version);
        if (header.LeaseId != 0) BinaryPrimitives.WriteInt64LittleEndian(target[ChecksumOffset..], header.LeaseId);
        BinaryPrimitives.WriteUInt32LittleEndian(target[checksumOffset..], Checksum(key, target[..checksumOffset], value));
    }

    /// <param name="value">Empty if the value is separate.</param>
    /// <exception cref="StorageCorruptionException">The record is damaged, or belongs to another key.</exception>
    internal static RecordHeader Decode(
        ReadOnlySpan<byte> record, scoped ReadOnlySpan<byte> key, string directory, out ReadOnlySpan<byte> value)
    {
        bool isLeased = record is [LeasedFormat or LeasedFormat + SeparateFormatOffset, ..];
        int checksumOffset = GetChecksumOffset(isLeased);
        if (record.Length < checksumOffset + sizeof(uint) || record[0] is < UnleasedFormat or > LeasedFormat + SeparateFormatOffset)
            throw FormatError.Of(directory, "data", key, "has no known format");
        value = record[(checksumOffset + sizeof(uint))..];
        if (BinaryPrimitives.ReadUInt32LittleEndian(record[checksumOffset..]) != Checksum(key, record[..checksumOffset], value))
            throw FormatError.Of(directory, "data", key, "does not have the checksum it was written with");
        int separateBytes = record[0] > LeasedFormat ? BinaryPrimitives.ReadInt32LittleEndian(value) : 0;
        if (separateBytes > 0) value = default;
        return new RecordHeader(
            BinaryPrimitives.ReadInt64LittleEndian(record[1..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[9..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[17..]))
        {
            LeaseId = isLeased ? BinaryPrimitives.ReadInt64LittleEndian(record[ChecksumOffset..]) : 0,
            SeparateValueBytes = separateBytes,
        };
    }

    private static int GetChecksumOffset(bool isLeased) => isLeased ? LeasedChecksumOffset : ChecksumOffset;

    private static uint Checksum(ReadOnlySpan<byte> key, ReadOnlySpan<byte> header, ReadOnlySpan<byte> value)
    {
        Span<byte> hashInput = stackalloc byte[LeasedChecksumOffset + 16];
        header.CopyTo(hashInput);
        BinaryPrimitives.WriteUInt64LittleEndian(hashInput[header.Length..], XxHash3.HashToUInt64(key));
        BinaryPrimitives.WriteUInt64LittleEndian(hashInput[(header.Length + 8)..], XxHash3.HashToUInt64(value));
        return (uint)XxHash3.HashToUInt64(hashInput[..(header.Length + 16)]);
    }
}
