using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Storage.Formats;

/// <summary>
/// Encodes and decodes the history and lease records in the meta column family. History records allow reads at earlier revisions. Each
/// holds the metadata of a key version that was overwritten or deleted. That version's value is in the changelog.
/// </summary>
/// <remarks>
/// <code>
/// Start of the history
///   key    04
///   value  u8 format (1), i64 revision after which the history is complete, i64 zero, u32 checksum
/// Earlier version of a key
///   key    05, user key, 00 01, u64 revision (big-endian)
///   value  u8 format (1), i64 create revision, i64 mod revision, i64 version, i64 lease id, u32 checksum
/// Lease
///   key    06, i64 lease id
///   value  u8 format (1), i64 TTL in seconds, i64 index of the entry that granted the lease, u32 checksum
/// Key attached to a lease
///   key    07, i64 lease id, user key
///   value  empty
/// Checkpoint of a lease
///   key    08, i64 lease id
///   value  u8 format (1), i64 scope, i64 deadline in ms times 2, plus 1 if the lease ends with its last key, u32 checksum
/// Lease clock
///   key    09
///   value  u8 format (1), i64 scope, i64 time in ms, u32 checksum
/// </code>
/// Each checksum covers the key and the rest of the value. After the prefix 05, a zero byte in the user key is escaped as 00 FF, so that
/// the records sort in the order of their user keys.
/// </remarks>
internal static class HistoryRecord
{
    internal const int NumberPairBytes = 21;
    internal const int RecordBytes = 37;
    private const byte Format = 1;
    private const byte HistoryKeyPrefix = 5;
    private const byte LeasePrefix = 6;
    private const byte LeasedKeyPrefix = 7;
    private const byte LeaseCheckpointPrefix = 8;
    private const int LeaseKeyBytes = 1 + sizeof(long);
    private const byte EscapeByte = 0xFF;
    private const byte KeyTerminator = 1;

    internal static ReadOnlySpan<byte> StartRevisionKey => [4];

    internal static ReadOnlySpan<byte> LeaseClockKey => [9];

    internal static (byte[] Start, byte[] End) LeaseCheckpointKeyRange => ([LeaseCheckpointPrefix], [LeaseCheckpointPrefix + 1]);

    /// <summary>The exclusive upper bound of the RocksDB keys of all history records.</summary>
    internal static ReadOnlySpan<byte> UpperBound => [HistoryKeyPrefix + 1];

    internal static int MaxKeyBytes(int userKeyBytes) => 1 + (2 * userKeyBytes) + 2 + sizeof(long);

    /// <summary>
    /// Encodes a RocksDB key that sorts just before all history records of the user key. Used for seeks and range bounds.
    /// </summary>
    /// <returns>The number of bytes written.</returns>
    internal static int EncodeBound(Span<byte> target, ReadOnlySpan<byte> userKey)
    {
        int length = 0;
        target[length++] = HistoryKeyPrefix;
        foreach (byte keyByte in userKey)
        {
            target[length++] = keyByte;
            if (keyByte == 0) target[length++] = EscapeByte;
        }

        return length;
    }

    /// <inheritdoc cref="EncodeBound"/>
    internal static int EncodeKey(Span<byte> target, ReadOnlySpan<byte> userKey, long revision)
    {
        int length = EncodeBound(target, userKey);
        target[length++] = 0;
        target[length++] = KeyTerminator;
        BinaryPrimitives.WriteInt64BigEndian(target[length..], revision);
        return length + sizeof(long);
    }

    internal static void SetRevision(Span<byte> key, long revision) => BinaryPrimitives.WriteInt64BigEndian(key[^sizeof(long)..], revision);

    internal static long DecodeRevision(ReadOnlySpan<byte> key) => BinaryPrimitives.ReadInt64BigEndian(key[^sizeof(long)..]);

    internal static byte[] DecodeUserKey(ReadOnlySpan<byte> key)
    {
        ReadOnlySpan<byte> escaped = key[1..^(2 + sizeof(long))];
        if (!escaped.Contains((byte)0)) return escaped.ToArray();
        byte[] result = new byte[escaped.Length - escaped.Count((byte)0)];
        for (int from = 0, to = 0; to < result.Length; from++, to++)
        {
            result[to] = escaped[from];
            if (escaped[from] == 0) from++;
        }

        return result;
    }

    internal static void Encode(Span<byte> target, ReadOnlySpan<byte> key, in RecordHeader header)
    {
        target[0] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], header.CreateRevision);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], header.ModRevision);
        BinaryPrimitives.WriteInt64LittleEndian(target[17..], header.Version);
        BinaryPrimitives.WriteInt64LittleEndian(target[25..], header.LeaseId);
        BinaryPrimitives.WriteUInt32LittleEndian(target[33..], Checksum(key, target[..33]));
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static RecordHeader Decode(ReadOnlySpan<byte> record, ReadOnlySpan<byte> key, string directory)
    {
        if (record.Length != RecordBytes || record[0] != Format
            || BinaryPrimitives.ReadUInt32LittleEndian(record[33..]) != Checksum(key, record[..33]))
            throw FormatError.Of(directory, "meta", key, "(history) is damaged");
        return new RecordHeader(
            BinaryPrimitives.ReadInt64LittleEndian(record[1..]), BinaryPrimitives.ReadInt64LittleEndian(record[9..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[17..]))
        {
            LeaseId = BinaryPrimitives.ReadInt64LittleEndian(record[25..]),
        };
    }

    internal static byte[] LeaseKey(long lease, ReadOnlySpan<byte> userKey, bool isAttachment)
    {
        byte[] key = new byte[LeaseKeyBytes + userKey.Length];
        key[0] = isAttachment ? LeasedKeyPrefix : LeasePrefix;
        BinaryPrimitives.WriteInt64BigEndian(key.AsSpan(1), lease);
        userKey.CopyTo(key.AsSpan(LeaseKeyBytes));
        return key;
    }

    /// <summary>The RocksDB key range of all lease records, or of all records that attach keys to leases.</summary>
    internal static (byte[] Start, byte[] End) LeaseKeyRange(bool attachments) =>
        attachments ? ([LeasedKeyPrefix], [LeasedKeyPrefix + 1]) : ([LeasePrefix], [LeasePrefix + 1]);

    /// <summary>The RocksDB key range of the records that attach keys to one lease.</summary>
    internal static (byte[] Start, byte[] End) AttachmentKeyRange(long lease)
    {
        // Ids sort as unsigned numbers, so -1 is the last.
        byte[] end = lease == -1 ? [LeasedKeyPrefix + 1] : LeaseKey(unchecked(lease + 1), default, isAttachment: true);
        return (LeaseKey(lease, default, isAttachment: true), end);
    }

    internal static byte[] LeaseCheckpointKey(long lease)
    {
        byte[] key = LeaseKey(lease, default, isAttachment: false);
        key[0] = LeaseCheckpointPrefix;
        return key;
    }

    internal static void EncodeLeaseCheckpoint(Span<byte> target, ReadOnlySpan<byte> key, LeaseCheckpoint checkpoint) =>
        EncodeNumbers(target, key, checkpoint.Scope, (checkpoint.DeadlineMs * 2) + (checkpoint.EndsWithLastKey ? 1 : 0));

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static LeaseCheckpoint DecodeLeaseCheckpoint(ReadOnlySpan<byte> record, ReadOnlySpan<byte> key, string directory)
    {
        (long scope, long deadlineAndFlag) = DecodeNumbers(record, key, directory);
        return new LeaseCheckpoint(scope, deadlineAndFlag / 2, EndsWithLastKey: deadlineAndFlag % 2 == 1);
    }

    internal static (long Lease, byte[] UserKey) DecodeLeaseKey(ReadOnlySpan<byte> key) =>
        (BinaryPrimitives.ReadInt64BigEndian(key[1..]), key[LeaseKeyBytes..].ToArray());

    /// <summary>
    /// Encodes a record that holds two numbers. A lease record holds the TTL and the index of the entry that granted the lease. The record
    /// under <c>StartRevisionKey</c> holds the revision at which the history starts, followed by 0.
    /// </summary>
    internal static void EncodeNumbers(Span<byte> target, ReadOnlySpan<byte> key, long first, long second)
    {
        target[0] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], first);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], second);
        BinaryPrimitives.WriteUInt32LittleEndian(target[17..], Checksum(key, target[..17]));
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static (long First, long Second) DecodeNumbers(ReadOnlySpan<byte> record, ReadOnlySpan<byte> key, string directory)
    {
        if (record.Length != NumberPairBytes || record[0] != Format
            || BinaryPrimitives.ReadUInt32LittleEndian(record[17..]) != Checksum(key, record[..17]))
            throw FormatError.Of(directory, "meta", key, "(history or lease) is damaged");
        return (BinaryPrimitives.ReadInt64LittleEndian(record[1..]), BinaryPrimitives.ReadInt64LittleEndian(record[9..]));
    }

    private static uint Checksum(ReadOnlySpan<byte> key, ReadOnlySpan<byte> record)
    {
        Span<byte> hashInput = stackalloc byte[RecordBytes + sizeof(ulong)];
        record.CopyTo(hashInput);
        BinaryPrimitives.WriteUInt64LittleEndian(hashInput[record.Length..], XxHash3.HashToUInt64(key));
        return (uint)XxHash3.HashToUInt64(hashInput[..(record.Length + sizeof(ulong))]);
    }
}
