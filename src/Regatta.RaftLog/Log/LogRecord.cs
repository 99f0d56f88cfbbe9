using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.RaftLog.Log;

/// <summary>Encodes Raft log entries as records for storage on disk, and verifies their checksums.</summary>
/// <remarks>
/// Layout: <c>[checksum u64 LE][format u8 = 1][flags u8][term i64 LE][payload]</c>. The checksum (XXH3) covers the rest of the record. It
/// also covers the record's key (group and index), to detect a record that is stored under the wrong key.
/// </remarks>
internal static class LogRecord
{
    public const int HeaderBytes = FlagsAt + 1 + sizeof(long);

    private const byte Format = 1;
    private const byte ConfigurationFlag = 1;

    /// <summary>
    /// Marks an entry as a membership change. Always set together with <see cref="ConfigurationFlag"/>, which marks entries that hold no
    /// commands.
    /// </summary>
    private const byte MembersFlag = 2;
    private const int FormatAt = sizeof(ulong);
    private const int FlagsAt = FormatAt + 1;
    private const int TermAt = FlagsAt + 1;

    /// <summary>
    /// Creates a record with its checksum unset. The checksum covers the index, so <see cref="Seal"/> sets it once the index is known.
    /// </summary>
    public static byte[] New(long term, bool isConfiguration, ReadOnlySpan<byte> payload)
    {
        byte[] record = GC.AllocateUninitializedArray<byte>(HeaderBytes + payload.Length);
        record[FormatAt] = Format;
        record[FlagsAt] = isConfiguration ? ConfigurationFlag : (byte)0;
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(TermAt), term);
        payload.CopyTo(record.AsSpan(HeaderBytes));
        return record;
    }

    /// <summary>Creates the record for a membership change.</summary>
    public static byte[] New(long term, GroupMembers members)
    {
        byte[] record = New(term, isConfiguration: true, members.Encode());
        record[FlagsAt] |= MembersFlag;
        return record;
    }

    /// <summary>Decodes a record's membership change. Returns null for any other kind of entry.</summary>
    public static GroupMembers? Members(byte[] record) =>
        (record[FlagsAt] & MembersFlag) != 0 ? GroupMembers.Decode(Payload(record)) : null;

    public static void Seal(Span<byte> record, long group, long index) =>
        BinaryPrimitives.WriteUInt64LittleEndian(record, Checksum(record, group, index));

    /// <summary>Validates a record. Returns null if it is intact, otherwise a description of the damage.</summary>
    public static string? Fault(ReadOnlySpan<byte> record, long group, long index)
    {
        if (record.Length < sizeof(ulong) || BinaryPrimitives.ReadUInt64LittleEndian(record) != Checksum(record, group, index))
            return "its checksum does not match";
        if (record.Length < HeaderBytes)
            return "it is too short";
        return record[FormatAt] == Format ? null : $"its format {record[FormatAt]} is not known to this version";
    }

    public static long Term(ReadOnlySpan<byte> record) => BinaryPrimitives.ReadInt64LittleEndian(record[TermAt..]);

    /// <summary>Returns the checksum that is stored in a record.</summary>
    public static ulong ChecksumOf(ReadOnlySpan<byte> record) => BinaryPrimitives.ReadUInt64LittleEndian(record);

    public static bool IsConfiguration(ReadOnlySpan<byte> record) => (record[FlagsAt] & ConfigurationFlag) != 0;

    /// <summary>
    /// Returns the part of a record that is sent to other nodes: everything but the checksum, which the receiver computes itself.
    /// </summary>
    public static ReadOnlyMemory<byte> Content(byte[] record) => record.AsMemory(FormatAt);

    /// <summary>
    /// Rebuilds a record from the output of <see cref="Content"/>. Its checksum stays unset until <see cref="Seal"/> is called.
    /// </summary>
    /// <returns>Null if the bytes are not a valid entry of the given term.</returns>
    public static byte[]? FromContent(long term, ReadOnlySpan<byte> content)
    {
        if (content.Length < HeaderBytes - FormatAt || !HasKnownFormat(content) || TermWithoutChecksum(content) != term
            || ((content[FlagsAt - FormatAt] & MembersFlag) != 0 && !GroupMembers.IsKnown(content[(HeaderBytes - FormatAt)..])))
            return null;
        byte[] record = GC.AllocateUninitializedArray<byte>(FormatAt + content.Length);
        content.CopyTo(record.AsSpan(FormatAt));
        return record;
    }

    /// <summary>The size of a record as sent to another node, which excludes the checksum.</summary>
    public static int BytesWithoutChecksum(int payload) => HeaderBytes - FormatAt + payload;

    public static ReadOnlySpan<byte> WithoutChecksum(ReadOnlySpan<byte> record) => record[FormatAt..];

    public static void WriteWithoutChecksum(Span<byte> target, long term, bool isConfiguration, ReadOnlySpan<byte> payload)
    {
        target[0] = Format;
        target[FlagsAt - FormatAt] = isConfiguration ? ConfigurationFlag : (byte)0;
        BinaryPrimitives.WriteInt64LittleEndian(target[(TermAt - FormatAt)..], term);
        payload.CopyTo(target[(HeaderBytes - FormatAt)..]);
    }

    public static bool HasKnownFormat(ReadOnlySpan<byte> withoutChecksum) => withoutChecksum[0] == Format;

    public static long TermWithoutChecksum(ReadOnlySpan<byte> record) =>
        BinaryPrimitives.ReadInt64LittleEndian(record[(TermAt - FormatAt)..]);

    public static bool IsConfigurationWithoutChecksum(ReadOnlySpan<byte> record) => (record[FlagsAt - FormatAt] & ConfigurationFlag) != 0;

    public static ReadOnlyMemory<byte> Payload(byte[] record) => record.AsMemory(HeaderBytes);

    /// <summary>
    /// Computes the XXH3 checksum of an entry or a hard state record. It covers the record's key and all bytes after the checksum field.
    /// </summary>
    public static ulong Checksum(ReadOnlySpan<byte> record, long group, long index)
    {
        Span<byte> bound = stackalloc byte[LogKey.Bytes + sizeof(ulong)];
        LogKey.Write(bound, group, index);
        BinaryPrimitives.WriteUInt64LittleEndian(bound[LogKey.Bytes..], XxHash3.HashToUInt64(record[sizeof(ulong)..]));
        return XxHash3.HashToUInt64(bound);
    }
}
