using System.Buffers.Binary;
using Regatta.Raft.Core;

namespace Regatta.RaftLog.Log;

/// <summary>The payload of a membership change in the Raft log: the group's voters and learners, and an opaque note.</summary>
/// <remarks>Layout: <c>[format u8 = 1][voters u64 LE][learners u64 LE][note]</c>.</remarks>
/// <param name="Membership">The voters and learners; empty if this node has yet to learn them from a leader.</param>
/// <param name="Note">
/// Bytes that the log stores for its caller and does not interpret. Each later membership change repeats or replaces them.
/// </param>
internal sealed record GroupMembers(Membership Membership, ReadOnlyMemory<byte> Note)
{
    private const byte Format = 1;
    private const int NoteAt = 1 + (2 * sizeof(ulong));

    public byte[] Encode()
    {
        byte[] bytes = new byte[NoteAt + Note.Length];
        bytes[0] = Format;
        BinaryPrimitives.WriteUInt64LittleEndian(bytes.AsSpan(1), Membership.Voters.Bits);
        BinaryPrimitives.WriteUInt64LittleEndian(bytes.AsSpan(1 + sizeof(ulong)), Membership.Learners.Bits);
        Note.CopyTo(bytes.AsMemory(NoteAt));
        return bytes;
    }

    /// <summary>Whether the bytes have a format that <see cref="Decode"/> can read.</summary>
    public static bool IsKnown(ReadOnlySpan<byte> bytes) => bytes.Length >= NoteAt && bytes[0] == Format;

    /// <exception cref="InvalidDataException">The bytes are not a valid encoded membership.</exception>
    public static GroupMembers Decode(ReadOnlyMemory<byte> bytes) => IsKnown(bytes.Span)
        ? new GroupMembers(
            new Membership(new NodeSet(BinaryPrimitives.ReadUInt64LittleEndian(bytes.Span[1..])), new NodeSet(
                BinaryPrimitives.ReadUInt64LittleEndian(bytes.Span[(1 + sizeof(ulong))..]))),
            bytes[NoteAt..])
        : throw new InvalidDataException("A list of a group's members has an unknown format.");
}
