using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Storage.Formats;

/// <summary>
/// Binary format of the records in the meta column family that serve reads at earlier revisions: each holds the metadata of an overwritten
/// or deleted version of a key (its value is in the changelog). Also the format of etcd leases and their attached keys.
/// </summary>
/// <remarks>
/// <code>
/// key 04 start: 0 u8 format 1, 1 i64 the history is complete after this revision, 9 i64 0, 17 u32 check over key and the bytes before it
/// key 05, user key, 00 01, u64 revision BE
///                               0 u8 format 1, 1 i64 create revision, 9 i64 mod revision, 17 i64 version, 25 i64 lease,
///                               33 u32 check likewise
/// key 06, i64 lease             0 u8 format 1, 1 i64 TTL in seconds, 9 i64 index of the entry that has granted it, 17 u32 check likewise
/// key 07, i64 lease, user key   empty value: the key is attached to the lease
/// </code>
/// A zero byte within the user key is written as 00 FF, so that keys have the same order as without the history.
/// </remarks>
internal static class HistoryRecord
{
    internal const int NumberBytes = 21;
    internal const int RecordBytes = 37;
    private const byte Format = 1;
    private const byte Prefix = 5;
    private const byte LeasePrefix = 6;
    private const byte LeasedKeyPrefix = 7;
    private const int LeaseKeyBytes = 1 + sizeof(long);
    private const byte Escaped = 0xFF;
    private const byte End = 1;

    internal static ReadOnlySpan<byte> StartKey => [4];

    /// <summary>The exclusive upper bound of the RocksDB keys of all history records.</summary>
    internal static ReadOnlySpan<byte> AfterLast => [Prefix + 1];

    internal static int MaxKeyBytes(int userKeyBytes) => 1 + (2 * userKeyBytes) + 2 + sizeof(long);

    /// <summary>Encodes a user key as a RocksDB key that marks a position among the history records, for seeks and range bounds.</summary>
    /// <returns>The bytes written.</returns>
    internal static int EncodeBound(Span<byte> target, ReadOnlySpan<byte> userKey)
    {
        int length = 0;
        target[length++] = Prefix;
        foreach (byte one in userKey)
        {
            target[length++] = one;
            if (one == 0) target[length++] = Escaped;
        }

        return length;
    }

    /// <inheritdoc cref="EncodeBound"/>
    internal static int EncodeKey(Span<byte> target, ReadOnlySpan<byte> userKey, long revision)
    {
        int length = EncodeBound(target, userKey);
        target[length++] = 0;
        target[length++] = End;
        BinaryPrimitives.WriteInt64BigEndian(target[length..], revision);
        return length + sizeof(long);
    }

    /// <summary>Extracts from a history record's key the revision that overwrote or deleted the user key.</summary>
    internal static long Revision(ReadOnlySpan<byte> key) => BinaryPrimitives.ReadInt64BigEndian(key[^sizeof(long)..]);

    /// <summary>Strips the revision from a history record's key, leaving the prefix that all versions of the user key share.</summary>
    internal static ReadOnlySpan<byte> Owner(ReadOnlySpan<byte> key) => key[..^sizeof(long)];

    internal static byte[] UserKey(ReadOnlySpan<byte> key)
    {
        ReadOnlySpan<byte> escaped = key[1..^(2 + sizeof(long))];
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
        BinaryPrimitives.WriteInt64LittleEndian(target[25..], header.Lease);
        BinaryPrimitives.WriteUInt32LittleEndian(target[33..], Check(key, target[..33]));
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static RecordHeader Decode(ReadOnlySpan<byte> record, ReadOnlySpan<byte> key, string directory)
    {
        if (record.Length != RecordBytes || record[0] != Format
            || BinaryPrimitives.ReadUInt32LittleEndian(record[33..]) != Check(key, record[..33]))
            throw FormatError.Of(directory, "meta", key, "(history) is damaged");
        return new RecordHeader(
            BinaryPrimitives.ReadInt64LittleEndian(record[1..]), BinaryPrimitives.ReadInt64LittleEndian(record[9..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[17..]))
        {
            Lease = BinaryPrimitives.ReadInt64LittleEndian(record[25..]),
        };
    }

    internal static byte[] LeaseKey(long lease, ReadOnlySpan<byte> userKey, bool isOfKey)
    {
        byte[] key = new byte[LeaseKeyBytes + userKey.Length];
        key[0] = isOfKey ? LeasedKeyPrefix : LeasePrefix;
        BinaryPrimitives.WriteInt64BigEndian(key.AsSpan(1), lease);
        userKey.CopyTo(key.AsSpan(LeaseKeyBytes));
        return key;
    }

    /// <summary>The RocksDB key range of all lease records, or of all records that attach keys to leases.</summary>
    internal static (byte[] Start, byte[] End) Leases(bool ofKeys) =>
        ofKeys ? ([LeasedKeyPrefix], [LeasedKeyPrefix + 1]) : ([LeasePrefix], [LeasePrefix + 1]);

    internal static (long Lease, byte[] UserKey) DecodeLeaseKey(ReadOnlySpan<byte> key) =>
        (BinaryPrimitives.ReadInt64BigEndian(key[1..]), key[LeaseKeyBytes..].ToArray());

    /// <summary>Encodes a record of two numbers: a lease's TTL and grant index, or the history's start revision and 0.</summary>
    internal static void EncodeNumbers(Span<byte> target, ReadOnlySpan<byte> key, long first, long second)
    {
        target[0] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], first);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], second);
        BinaryPrimitives.WriteUInt32LittleEndian(target[17..], Check(key, target[..17]));
    }

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal static (long First, long Second) DecodeNumbers(ReadOnlySpan<byte> record, ReadOnlySpan<byte> key, string directory)
    {
        if (record.Length != NumberBytes || record[0] != Format
            || BinaryPrimitives.ReadUInt32LittleEndian(record[17..]) != Check(key, record[..17]))
            throw FormatError.Of(directory, "meta", key, "(history or lease) is damaged");
        return (BinaryPrimitives.ReadInt64LittleEndian(record[1..]), BinaryPrimitives.ReadInt64LittleEndian(record[9..]));
    }

    private static uint Check(ReadOnlySpan<byte> key, ReadOnlySpan<byte> record)
    {
        Span<byte> parts = stackalloc byte[RecordBytes + sizeof(ulong)];
        record.CopyTo(parts);
        BinaryPrimitives.WriteUInt64LittleEndian(parts[record.Length..], XxHash3.HashToUInt64(key));
        return (uint)XxHash3.HashToUInt64(parts[..(record.Length + sizeof(ulong))]);
    }
}
