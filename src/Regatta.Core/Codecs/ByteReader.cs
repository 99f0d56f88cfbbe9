using System.Buffers.Binary;

namespace Regatta.Core.Codecs;

/// <summary>
/// Decodes data written by <see cref="ByteWriter"/>. Byte strings are returned as slices of the source, without copying. Invalid data
/// causes an <see cref="InvalidDataException"/> that reports the byte offset.
/// </summary>
internal ref struct ByteReader(ReadOnlyMemory<byte> source, string description)
{
    private readonly ReadOnlySpan<byte> _span = source.Span;

    public int Position { get; private set; }

    public readonly int Remaining => _span.Length - Position;

    public byte ReadByte()
    {
        EnsureAvailable(1);
        return _span[Position++];
    }

    public uint ReadUInt32()
    {
        EnsureAvailable(sizeof(uint));
        uint value = BinaryPrimitives.ReadUInt32LittleEndian(_span[Position..]);
        Position += sizeof(uint);
        return value;
    }

    public ulong ReadVarint()
    {
        ulong value = 0;
        for (int shift = 0; ; shift += 7)
        {
            byte next = ReadByte();
            if (shift == 63 && next > 1)
                throw CorruptionError("a number is too long");
            value |= (ulong)(next & 0x7f) << shift;
            if (next < 0x80)
                return value;
        }
    }

    public long ReadSigned() => EncodedSize.UnZigZag(ReadVarint());

    public long ReadNonNegative()
    {
        ulong value = ReadVarint();
        if (value <= long.MaxValue)
            return (long)value;
        throw CorruptionError("a number is out of range");
    }

    public ReadOnlyMemory<byte> ReadBytes()
    {
        ulong length = ReadVarint();
        if (length > (ulong)Remaining)
            throw CorruptionError($"{length} bytes are announced and {Remaining} are left");
        ReadOnlyMemory<byte> bytes = source.Slice(Position, (int)length);
        Position += (int)length;
        return bytes;
    }

    public ReadOnlySpan<byte> ReadFixed(int length)
    {
        EnsureAvailable(length);
        ReadOnlySpan<byte> bytes = _span.Slice(Position, length);
        Position += length;
        return bytes;
    }

    /// <summary>
    /// Reads an item count, and checks that the remaining data can hold that many items of <paramref name="minItemBytes"/> bytes each. This
    /// keeps a corrupt count from causing a huge allocation.
    /// </summary>
    public int ReadCount(int minItemBytes)
    {
        ulong count = ReadVarint();
        if (count <= (ulong)(Remaining / minItemBytes))
            return (int)count;
        throw CorruptionError($"{count} items are announced in {Remaining} bytes");
    }

    public byte ReadFlags(byte allowedFlags)
    {
        byte flags = ReadByte();
        if ((flags & ~allowedFlags) != 0)
            throw CorruptionError($"unknown flags 0x{flags:x2}");
        return flags;
    }

    public readonly InvalidDataException CorruptionError(string problem) =>
        new($"{description}: {problem} (before byte {Position} of {_span.Length}).");

    private readonly void EnsureAvailable(int count)
    {
        if (count > Remaining)
            throw CorruptionError($"{count} more bytes are expected and {Remaining} are left");
    }
}
