using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.RaftLog.Log;

/// <remarks>
/// Layout: <c>[checksum u64 LE][format u8 = 1][flags u8][term i64 LE][payload]</c>. The checksum (XXH3) covers the rest of the record. It
/// also covers the record's key (group and index), to detect a record that is stored under the wrong key.
/// </remarks>
internal static class LogRecord
{
    public const int HeaderBytes = FlagsOffset + 1 + sizeof(long);

    private const byte Format = 1;
    private const byte NoCommandsFlag = 1;

    /// <summary>
    /// Marks an entry as a membership change. Always set together with <see cref="NoCommandsFlag"/>, which marks entries that hold no
    /// commands.
    /// </summary>
    private const byte MembersFlag = 2;
    private const int FormatOffset = sizeof(ulong);
    private const int FlagsOffset = FormatOffset + 1;
    private const int TermOffset = FlagsOffset + 1;

    /// <summary>The checksum covers the index, so it stays unset until <see cref="WriteChecksum"/> is called.</summary>
    public static byte[] Create(long term, bool isConfiguration, ReadOnlySpan<byte> payload)
    {
        byte[] record = GC.AllocateUninitializedArray<byte>(HeaderBytes + payload.Length);
        record[FormatOffset] = Format;
        record[FlagsOffset] = isConfiguration ? NoCommandsFlag : (byte)0;
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(TermOffset), term);
        payload.CopyTo(record.AsSpan(HeaderBytes));
        return record;
    }

    public static byte[] Create(long term, GroupMembers members)
    {
        byte[] record = Create(term, isConfiguration: true, members.Encode());
        record[FlagsOffset] |= MembersFlag;
        return record;
    }

    public static GroupMembers? ReadMembers(byte[] record) =>
        (record[FlagsOffset] & MembersFlag) != 0 ? GroupMembers.Decode(GetPayload(record)) : null;

    public static void WriteChecksum(Span<byte> record, long group, long index) =>
        BinaryPrimitives.WriteUInt64LittleEndian(record, ComputeChecksum(record, group, index));

    public static string? FindDamage(ReadOnlySpan<byte> record, long group, long index)
    {
        if (record.Length < sizeof(ulong) || BinaryPrimitives.ReadUInt64LittleEndian(record) != ComputeChecksum(record, group, index))
            return "its checksum does not match";
        if (record.Length < HeaderBytes)
            return "it is too short";
        return record[FormatOffset] == Format ? null : $"its format {record[FormatOffset]} is not known to this version";
    }

    public static long ReadTerm(ReadOnlySpan<byte> record) => BinaryPrimitives.ReadInt64LittleEndian(record[TermOffset..]);

    public static ulong ReadChecksum(ReadOnlySpan<byte> record) => BinaryPrimitives.ReadUInt64LittleEndian(record);

    public static bool IsConfiguration(ReadOnlySpan<byte> record) => (record[FlagsOffset] & NoCommandsFlag) != 0;

    /// <summary>
    /// Returns the part of a record that is sent to other nodes: everything but the checksum, which the receiver computes itself.
    /// </summary>
    public static ReadOnlyMemory<byte> GetWireContent(byte[] record) => record.AsMemory(FormatOffset);

    /// <summary>
    /// Rebuilds a record from the output of <see cref="GetWireContent"/>. Its checksum stays unset until <see cref="WriteChecksum"/> is
    /// called.
    /// </summary>
    /// <returns>Null if the bytes are not a valid entry of the given term.</returns>
    public static byte[]? FromWireContent(long term, ReadOnlySpan<byte> content)
    {
        if (content.Length < HeaderBytes - FormatOffset || !HasKnownFormat(content))
            return null;
        if (ReadTermFromContent(content) != term)
            return null;
        bool holdsMembers = (content[FlagsOffset - FormatOffset] & MembersFlag) != 0;
        if (holdsMembers && !GroupMembers.HasKnownFormat(content[(HeaderBytes - FormatOffset)..]))
            return null;

        byte[] record = GC.AllocateUninitializedArray<byte>(FormatOffset + content.Length);
        content.CopyTo(record.AsSpan(FormatOffset));
        return record;
    }

    public static int ContentBytes(int payloadBytes) => HeaderBytes - FormatOffset + payloadBytes;

    public static ReadOnlySpan<byte> WithoutChecksum(ReadOnlySpan<byte> record) => record[FormatOffset..];

    public static void WriteContent(Span<byte> target, long term, bool isConfiguration, ReadOnlySpan<byte> payload)
    {
        target[0] = Format;
        target[FlagsOffset - FormatOffset] = isConfiguration ? NoCommandsFlag : (byte)0;
        BinaryPrimitives.WriteInt64LittleEndian(target[(TermOffset - FormatOffset)..], term);
        payload.CopyTo(target[(HeaderBytes - FormatOffset)..]);
    }

    public static bool HasKnownFormat(ReadOnlySpan<byte> withoutChecksum) => withoutChecksum[0] == Format;

    public static long ReadTermFromContent(ReadOnlySpan<byte> record) =>
        BinaryPrimitives.ReadInt64LittleEndian(record[(TermOffset - FormatOffset)..]);

    public static bool IsConfigurationContent(ReadOnlySpan<byte> record) =>
        (record[FlagsOffset - FormatOffset] & NoCommandsFlag) != 0;

    public static ReadOnlyMemory<byte> GetPayload(byte[] record) => record.AsMemory(HeaderBytes);

    /// <summary>Covers the record's key and all bytes after the checksum field.</summary>
    public static ulong ComputeChecksum(ReadOnlySpan<byte> record, long group, long index)
    {
        Span<byte> keyAndHash = stackalloc byte[LogKey.SizeBytes + sizeof(ulong)];
        LogKey.Write(keyAndHash, group, index);
        BinaryPrimitives.WriteUInt64LittleEndian(keyAndHash[LogKey.SizeBytes..], XxHash3.HashToUInt64(record[sizeof(ulong)..]));
        return XxHash3.HashToUInt64(keyAndHash);
    }
}
