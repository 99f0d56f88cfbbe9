using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.Tables.Snapshots;

/// <remarks>Layout: <c>[format u8 = 1][id, 16 bytes][file i32][offset i64][count i32]</c>.</remarks>
/// <param name="FileIndex">Index in the manifest, from 0.</param>
/// <param name="Count">Number of bytes, 1 to <see cref="MaxReadBytes"/>; the range must be within the file.</param>
internal readonly record struct SnapshotReadRequest(Guid SnapshotId, int FileIndex, long Offset, int Count)
{
    public const int MaxReadBytes = 1 << 20;

    private const byte Format = 1;
    private const int FileFieldPosition = 1 + 16;
    private const int OffsetFieldPosition = FileFieldPosition + sizeof(int);
    private const int CountFieldPosition = OffsetFieldPosition + sizeof(long);

    public byte[] Encode()
    {
        byte[] message = new byte[CountFieldPosition + sizeof(int)];
        message[0] = Format;
        SnapshotId.TryWriteBytes(message.AsSpan(1), bigEndian: true, out _);
        BinaryPrimitives.WriteInt32LittleEndian(message.AsSpan(FileFieldPosition), FileIndex);
        BinaryPrimitives.WriteInt64LittleEndian(message.AsSpan(OffsetFieldPosition), Offset);
        BinaryPrimitives.WriteInt32LittleEndian(message.AsSpan(CountFieldPosition), Count);
        return message;
    }

    /// <exception cref="InvalidDataException">The request is malformed, or its byte count is zero or too large.</exception>
    public static SnapshotReadRequest Decode(ReadOnlySpan<byte> message)
    {
        SnapshotMessageReader reader = new(message, "A request to read from a snapshot", Format);
        SnapshotReadRequest request = new(
            reader.ReadGuid(), reader.ReadNonNegative32("the file's number"), reader.ReadNonNegative("the offset"),
            reader.ReadNonNegative32("the count"));
        reader.ExpectEnd();
        if (request.Count is 0 or > MaxReadBytes)
            throw reader.Malformed($"{request.Count} bytes are asked for; it may be 1 to {MaxReadBytes}");
        return request;
    }
}

/// <remarks>
/// Layout: <c>[format u8 = 1][status u8 = 1][XXH3 over the bytes u64][bytes]</c>, or <c>[format u8 = 1][status u8 = 2]</c> if the node does
/// not have the snapshot.
/// </remarks>
internal static class SnapshotReadReply
{
    private const byte Format = 1;
    private const byte DataStatus = 1;
    private const byte GoneStatus = 2;
    private const int HashOffset = 2;
    private const int PayloadOffset = HashOffset + sizeof(ulong);

    public static byte[] Gone => [Format, GoneStatus];

    public static bool IsGone(ReadOnlySpan<byte> message) => message is [Format, GoneStatus];

    /// <summary>The caller fills <see cref="GetPayload"/>, then calls <c>WriteChecksum</c> to add the checksum.</summary>
    public static byte[] Allocate(int count)
    {
        byte[] message = GC.AllocateUninitializedArray<byte>(PayloadOffset + count);
        message[0] = Format;
        message[1] = DataStatus;
        return message;
    }

    public static Memory<byte> GetPayload(byte[] message) => message.AsMemory(PayloadOffset);

    public static void WriteChecksum(byte[] message) =>
        BinaryPrimitives.WriteUInt64LittleEndian(message.AsSpan(HashOffset), XxHash3.HashToUInt64(message.AsSpan(PayloadOffset)));

    /// <returns>The requested bytes as a slice of the message, or null if the snapshot was deleted.</returns>
    /// <exception cref="InvalidDataException">The message is malformed or damaged.</exception>
    public static ReadOnlyMemory<byte>? Decode(ReadOnlyMemory<byte> message, int count)
    {
        SnapshotMessageReader reader = new(message.Span, "The reply to a request to read from a snapshot", Format);
        byte status = reader.ReadByte();
        if (status == GoneStatus)
        {
            reader.ExpectEnd();
            return null;
        }

        if (status != DataStatus)
            throw reader.Malformed($"status {status} is not known to this version");
        ulong hash = reader.ReadUInt64();
        if (reader.Remaining != count)
            throw reader.Malformed($"it has {reader.Remaining} bytes, and {count} were asked for");
        ReadOnlyMemory<byte> bytes = message[PayloadOffset..];
        if (XxHash3.HashToUInt64(bytes.Span) != hash)
            throw reader.Malformed("its checksum does not match");
        return bytes;
    }
}
