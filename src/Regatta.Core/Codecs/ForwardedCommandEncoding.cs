namespace Regatta.Core.Codecs;

/// <summary>Encodes and decodes a command that a node forwards to the Raft leader. Pure and thread-safe.</summary>
/// <remarks>
/// Layout: <c>[format 1]</c>, then the command as in a Raft entry (see <c>CommandEncoding</c>), without the entry's header.
/// </remarks>
public static class ForwardedCommandEncoding
{
    internal const byte Format = 1;

    /// <exception cref="ArgumentException">Commands of this type cannot be encoded.</exception>
    public static ReadOnlyMemory<byte> Encode(TableCommand command)
    {
        var writer = new ByteWriter(checked((int)(1 + CommandSize.Of(command))));
        writer.WriteByte(Format);
        CommandEncoding.Write(writer, command);
        return writer.Detach();
    }

    /// <summary>The command's keys and values point into the input buffer, which must not change while they are in use.</summary>
    /// <exception cref="InvalidDataException">
    /// The bytes are truncated, damaged, of an unknown format, or contain more than one command.
    /// </exception>
    public static TableCommand Decode(ReadOnlyMemory<byte> bytes)
    {
        var reader = new ByteReader(bytes, "Proposal");
        byte format = reader.ReadByte();
        if (format != Format)
            throw reader.CorruptionError($"format {format} is unknown");
        TableCommand command = CommandEncoding.ReadBody(
            ref reader, CommandEncoding.ReadKind(ref reader, out CommandOrigin? origin), origin);
        if (reader.Remaining != 0)
            throw reader.CorruptionError($"{reader.Remaining} bytes are left after the command");
        return command;
    }
}
