using System.Buffers.Binary;

namespace Regatta.Core.Codecs;

/// <summary>Builds the payload of a Raft entry from a batch of commands. Each Raft group reuses one instance; not thread-safe.</summary>
/// <remarks>Layout: <c>[format 1][count u32 LE]</c>, then the commands (see <c>CommandEncoding</c>).</remarks>
public sealed class EntryWriter
{
    internal const byte Format = 1;

    /// <summary>Bytes of an entry without commands.</summary>
    public const int HeaderBytes = 1 + sizeof(uint);

    private readonly ByteWriter _writer = new(4096);

    public EntryWriter() => WriteHeader();

    /// <summary>Commands appended since the last <see cref="Reset"/>.</summary>
    public int Count { get; private set; }

    /// <summary>Current length of the payload, including the header.</summary>
    public int Bytes => _writer.Length;

    /// <summary>
    /// Bytes that <see cref="Append"/> will add for a command, so that the batcher can close an entry before it gets too large.
    /// </summary>
    public static long Measure(TableCommand command) => CommandSize.Of(command);

    /// <summary>Adds a command; its keys and values are copied.</summary>
    /// <exception cref="ArgumentException">Commands of this type cannot be encoded.</exception>
    public void Append(TableCommand command)
    {
        CommandEncoding.Write(_writer, command);
        Count++;
    }

    /// <summary>The payload as a new array.</summary>
    public ReadOnlyMemory<byte> ToPayload()
    {
        BinaryPrimitives.WriteUInt32LittleEndian(_writer.Patch(1, sizeof(uint)), (uint)Count);
        return _writer.Written.ToArray();
    }

    /// <summary>Removes all commands and keeps the buffer.</summary>
    public void Reset()
    {
        _writer.Reset();
        Count = 0;
        WriteHeader();
    }

    private void WriteHeader()
    {
        _writer.Byte(Format);
        _writer.UInt32(0);
    }
}
