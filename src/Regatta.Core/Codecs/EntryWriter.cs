using System.Buffers.Binary;

namespace Regatta.Core.Codecs;

/// <summary>Builds the payload of a Raft entry from a batch of commands. Not thread-safe.</summary>
/// <remarks>Layout: <c>[format 1][count u32 LE]</c>, then the commands (see <c>CommandEncoding</c>).</remarks>
public sealed class EntryWriter
{
    internal const byte Format = 1;

    public const int HeaderBytes = 1 + sizeof(uint);

    private readonly ByteWriter _writer;

    /// <param name="commandBytes">
    /// The total encoded size of the commands (see <see cref="Measure"/>), if known. Passing it avoids resizing the buffer.
    /// </param>
    public EntryWriter(int commandBytes = 0)
    {
        _writer = new ByteWriter(HeaderBytes + commandBytes);
        _writer.WriteByte(Format);
        _writer.WriteUInt32(0);
    }

    public int CommandCount { get; private set; }

    /// <summary>Current length of the payload, including the header.</summary>
    public int Bytes => _writer.Length;

    /// <summary>Returns how many bytes <see cref="Append"/> would add for a command.</summary>
    public static long Measure(TableCommand command) => CommandSize.Of(command);

    /// <summary>Adds a command; its keys and values are copied.</summary>
    /// <exception cref="ArgumentException">Commands of this type cannot be encoded.</exception>
    public void Append(TableCommand command)
    {
        CommandEncoding.Write(_writer, command);
        CommandCount++;
    }

    /// <summary>Returns the payload without copying it. Do not append more commands afterwards.</summary>
    public ReadOnlyMemory<byte> ToPayload()
    {
        BinaryPrimitives.WriteUInt32LittleEndian(_writer.SliceWritten(1, sizeof(uint)), (uint)CommandCount);
        return _writer.Detach();
    }
}
