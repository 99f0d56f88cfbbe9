using System.Buffers.Binary;
using System.Text;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Reads the little-endian fields of a snapshot protocol message. If the message is malformed, throws an <see cref="InvalidDataException"/>
/// that names the message and the position.
/// </summary>
internal ref struct SnapshotMessageReader
{
    private readonly ReadOnlySpan<byte> _message;
    private readonly string _messageName;
    private int _position;

    /// <param name="name">What to call the message in errors, such as "A request to open a snapshot".</param>
    /// <param name="format">The expected format version. A message with any other version is rejected.</param>
    public SnapshotMessageReader(ReadOnlySpan<byte> message, string name, byte format)
    {
        _message = message;
        _messageName = name;
        byte actual = ReadByte();
        if (actual != format)
            throw Malformed($"format {actual} is not known to this version");
    }

    public readonly int Remaining => _message.Length - _position;

    public byte ReadByte() => ReadBytes(1)[0];

    public int ReadInt32() => BinaryPrimitives.ReadInt32LittleEndian(ReadBytes(sizeof(int)));

    public long ReadInt64() => BinaryPrimitives.ReadInt64LittleEndian(ReadBytes(sizeof(long)));

    public ulong ReadUInt64() => BinaryPrimitives.ReadUInt64LittleEndian(ReadBytes(sizeof(ulong)));

    public UInt128 ReadUInt128() => BinaryPrimitives.ReadUInt128LittleEndian(ReadBytes(16));

    /// <summary>Reads a GUID in big-endian byte order, which matches its text form.</summary>
    public Guid ReadGuid() => new(ReadBytes(16), bigEndian: true);

    public long ReadNonNegative(string name)
    {
        if (ReadInt64() is >= 0 and var value)
            return value;
        throw Malformed($"{name} is negative");
    }

    public int ReadNonNegative32(string name)
    {
        if (ReadInt32() is >= 0 and var value)
            return value;
        throw Malformed($"{name} is negative");
    }

    /// <summary>Reads an ASCII string with a one-byte length prefix.</summary>
    public string ReadString() => Encoding.ASCII.GetString(ReadBytes(ReadByte()));

    public readonly void ExpectEnd()
    {
        if (Remaining > 0)
            throw Malformed($"{Remaining} bytes follow where it should end");
    }

    public readonly InvalidDataException Malformed(string reason) =>
        new($"{_messageName} is malformed: {reason} (before byte {_position} of {_message.Length}).");

    private ReadOnlySpan<byte> ReadBytes(int length)
    {
        if (length > Remaining)
            throw Malformed($"{length} more bytes are expected and {Remaining} are left");
        _position += length;
        return _message.Slice(_position - length, length);
    }
}
