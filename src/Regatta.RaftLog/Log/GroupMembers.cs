using System.Buffers.Binary;
using Regatta.Raft.Core;

namespace Regatta.RaftLog.Log;

/// <remarks>Layout: <c>[format u8 = 1][voters u64 LE][learners u64 LE][metadata]</c>.</remarks>
/// <param name="Membership">The voters and learners; empty if this node has yet to learn them from a leader.</param>
/// <param name="Metadata">
/// Bytes that the log stores for its caller and does not interpret. Each later membership change repeats or replaces them.
/// </param>
internal sealed record GroupMembers(Membership Membership, ReadOnlyMemory<byte> Metadata)
{
    private const byte Format = 1;
    private const int MetadataOffset = 1 + (2 * sizeof(ulong));

    public byte[] Encode()
    {
        byte[] bytes = new byte[MetadataOffset + Metadata.Length];
        bytes[0] = Format;
        BinaryPrimitives.WriteUInt64LittleEndian(bytes.AsSpan(1), Membership.Voters.Bits);
        BinaryPrimitives.WriteUInt64LittleEndian(bytes.AsSpan(1 + sizeof(ulong)), Membership.Learners.Bits);
        Metadata.CopyTo(bytes.AsMemory(MetadataOffset));
        return bytes;
    }

    public static bool HasKnownFormat(ReadOnlySpan<byte> bytes) => bytes.Length >= MetadataOffset && bytes[0] == Format;

    /// <exception cref="InvalidDataException">The bytes are not a valid encoded membership.</exception>
    public static GroupMembers Decode(ReadOnlyMemory<byte> bytes)
    {
        if (!HasKnownFormat(bytes.Span))
            throw new InvalidDataException("A list of a group's members has an unknown format.");
        return new GroupMembers(
            new Membership(new NodeSet(BinaryPrimitives.ReadUInt64LittleEndian(bytes.Span[1..])), new NodeSet(
                BinaryPrimitives.ReadUInt64LittleEndian(bytes.Span[(1 + sizeof(ulong))..]))),
            bytes[MetadataOffset..]);
    }
}
