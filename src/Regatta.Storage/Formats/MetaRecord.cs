using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.Storage.Formats;

/// <summary>
/// An entry in the sparse index that is used to compact a table's changelog by age or size. Marks are local to a node and are not
/// replicated.
/// </summary>
/// <param name="Revision">The marked revision. Compacting at this mark deletes this revision and all earlier ones.</param>
/// <param name="WrittenAtUnixMs">An upper bound on when the revision was written, in Unix milliseconds.</param>
/// <param name="Bytes">Total bytes ever written to the changelog, up to and including the revision.</param>
internal readonly record struct ChangelogMark(long Revision, long WrittenAtUnixMs, long Bytes);

/// <summary>Defines the binary format of a table's bookkeeping records in the meta column family.</summary>
/// <remarks>
/// <code>
/// Last applied Raft entry and revision
///   key    01
///   value  see AppliedStateCodec
/// Floor: the oldest revision that the changelog retains
///   key    02
///   value  u8 format (1), i64 revision, u32 checksum of the key and the preceding bytes
/// Mark: an index entry used to compact the changelog by age or size
///   key    03, u64 revision (big-endian)
///   value  u8 format (1), i64 time, i64 total bytes, u32 checksum of the key and the preceding bytes
/// Hidden record: replicated metadata outside the table's key space
///   key    10 (hex), u64 id (big-endian)
///   value  u64 checksum of the id and the content, followed by the content
/// </code>
/// </remarks>
internal static class MetaRecord
{
    internal const int FloorRecordBytes = 13;
    internal const int MarkRecordBytes = 21;
    internal const int MarkKeyBytes = 9;
    private const byte Format = 1;
    private const byte MarkPrefix = 3;
    private const byte HiddenPrefix = 0x10;

    internal static ReadOnlySpan<byte> AppliedKey => [1];

    internal static ReadOnlySpan<byte> ChangelogFloorKey => [2];

    internal static ReadOnlySpan<byte> MarkKeysUpperBound => [MarkPrefix + 1];

    internal static void EncodeFloor(Span<byte> target, long floor)
    {
        target[0] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], floor);
        BinaryPrimitives.WriteUInt32LittleEndian(target[9..], Checksum(ChangelogFloorKey, target[..9]));
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static long DecodeFloor(ReadOnlySpan<byte> record, string directory)
    {
        if (record.Length != FloorRecordBytes || record[0] != Format
            || BinaryPrimitives.ReadUInt32LittleEndian(record[9..]) != Checksum(ChangelogFloorKey, record[..9]))
            throw FormatError.Of(directory, "meta", ChangelogFloorKey, "(changelog floor) is damaged");
        return BinaryPrimitives.ReadInt64LittleEndian(record[1..]);
    }

    internal static void EncodeMarkKey(Span<byte> target, long revision)
    {
        target[0] = MarkPrefix;
        BinaryPrimitives.WriteInt64BigEndian(target[1..], revision);
    }

    internal static void EncodeMark(Span<byte> target, ReadOnlySpan<byte> key, in ChangelogMark mark)
    {
        target[0] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], mark.WrittenAtUnixMs);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], mark.Bytes);
        BinaryPrimitives.WriteUInt32LittleEndian(target[17..], Checksum(key, target[..17]));
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static ChangelogMark DecodeMark(ReadOnlySpan<byte> key, ReadOnlySpan<byte> record, string directory)
    {
        bool isMarkKey = key.Length == MarkKeyBytes && key[0] == MarkPrefix;
        bool isMarkRecord = record.Length == MarkRecordBytes && record[0] == Format;
        bool isIntact = isMarkKey && isMarkRecord && BinaryPrimitives.ReadUInt32LittleEndian(record[17..]) == Checksum(key, record[..17]);
        if (!isIntact) throw FormatError.Of(directory, "meta", key, "(changelog mark) is damaged");
        return new ChangelogMark(
            BinaryPrimitives.ReadInt64BigEndian(key[1..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[1..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[9..]));
    }

    internal static byte[] HiddenKey(long id)
    {
        byte[] key = new byte[1 + sizeof(long)];
        key[0] = HiddenPrefix;
        BinaryPrimitives.WriteInt64BigEndian(key.AsSpan(1), id);
        return key;
    }

    internal static byte[] EncodeHidden(long id, ReadOnlySpan<byte> value)
    {
        byte[] record = new byte[sizeof(ulong) + value.Length];
        BinaryPrimitives.WriteUInt64LittleEndian(record, XxHash3.HashToUInt64(value, id));
        value.CopyTo(record.AsSpan(sizeof(ulong)));
        return record;
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static ReadOnlySpan<byte> DecodeHidden(long id, ReadOnlySpan<byte> record, string directory)
    {
        if (BinaryPrimitives.TryReadUInt64LittleEndian(record, out ulong checksum)
            && checksum == XxHash3.HashToUInt64(record[sizeof(ulong)..], id))
            return record[sizeof(ulong)..];
        throw FormatError.Of(directory, "meta", HiddenKey(id), "(hidden record) is damaged");
    }

    private static uint Checksum(ReadOnlySpan<byte> key, ReadOnlySpan<byte> record)
    {
        Span<byte> hashInput = stackalloc byte[32];
        key.CopyTo(hashInput);
        record.CopyTo(hashInput[key.Length..]);
        return (uint)XxHash3.HashToUInt64(hashInput[..(key.Length + record.Length)]);
    }
}
