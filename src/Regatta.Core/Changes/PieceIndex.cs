using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>
/// Says which <see cref="ChangePiece"/> of a revision holds a version of a key. A revision has an index if its puts, or its copies of
/// replaced values, fill more than one piece.
/// </summary>
/// <remarks>
/// The index is an ascending list of little-endian u64. The high half of each is a hash of the key and its mod revision. The low half is an
/// i32: the number of a piece of part 0, or the negated number of another part, which is a single piece.
/// </remarks>
public static class PieceIndex
{
    /// <summary>The part number under which the index is stored. It sorts after all parts.</summary>
    public const int Part = int.MaxValue;

    /// <summary>Returns the pieces that may hold the version. There is more than one only if hashes collide.</summary>
    public static List<(int Part, int Piece)> Find(ReadOnlySpan<byte> index, ReadOnlySpan<byte> key, long modRevision)
    {
        uint hash = Hash(key, modRevision);
        int count = index.Length / sizeof(ulong);
        int first = 0;
        for (int end = count; first < end;)
        {
            int middle = (first + end) / 2;
            (first, end) = ReadEntry(index, middle) >> 32 < hash ? (middle + 1, end) : (first, middle);
        }

        List<(int Part, int Piece)> pieces = [];
        for (int position = first; position < count && ReadEntry(index, position) >> 32 == hash; position++)
        {
            int location = (int)ReadEntry(index, position);
            pieces.Add(location < 0 ? (-location, 0) : (0, location));
        }

        return pieces;
    }

    internal static ulong CreateEntry(ReadOnlySpan<byte> key, long modRevision, int part, int piece) =>
        ((ulong)Hash(key, modRevision) << 32) | (uint)(part > 0 ? -part : piece);

    internal static void Write(ByteWriter writer, List<ulong> entries)
    {
        entries.Sort();
        foreach (ulong entry in entries)
            BinaryPrimitives.WriteUInt64LittleEndian(writer.Reserve(sizeof(ulong)), entry);
    }

    private static uint Hash(ReadOnlySpan<byte> key, long modRevision) => (uint)XxHash3.HashToUInt64(key, modRevision);

    private static ulong ReadEntry(ReadOnlySpan<byte> index, int position) =>
        BinaryPrimitives.ReadUInt64LittleEndian(index[(position * sizeof(ulong))..]);
}
