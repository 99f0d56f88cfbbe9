using System.Buffers.Binary;
using System.Text;

namespace Regatta.RaftLog.Engines;

/// <summary>Malformed bytes cause an <see cref="InvalidDataException"/>.</summary>
/// <remarks>Layout of a list: <c>[format u8 = 1]</c>, then each number as i64 LE.</remarks>
internal static class PeerMessageCodec
{
    private const byte Format = 1;

    public static (long First, long Second) DecodePair(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = ReadFixedBody(message, 2);
        return (ReadNumberAt(body, 0), ReadNumberAt(body, 1));
    }

    /// <summary>Encodes the result of a call: <c>[failure u8][reason UTF-8]</c> on failure, or <c>[0][answer]</c> on success.</summary>
    public static byte[] EncodeOutcome(GroupFailure failure, string? reason, ReadOnlySpan<byte> body)
    {
        byte[] text = failure == GroupFailure.None ? [] : Encoding.UTF8.GetBytes(reason ?? "");
        return [(byte)failure, .. text, .. body];
    }

    public static (GroupFailure Failure, string? Reason, ReadOnlyMemory<byte> Body) DecodeOutcome(ReadOnlyMemory<byte> message)
    {
        if (message.IsEmpty || message.Span[0] > (byte)GroupFailure.Cancelled)
            throw Malformed("it names no known outcome");
        GroupFailure failure = (GroupFailure)message.Span[0];
        if (failure == GroupFailure.None)
            return (failure, null, message[1..]);
        return (failure, Encoding.UTF8.GetString(message.Span[1..]), default);
    }

    public static byte[] EncodeNumbers(params ReadOnlySpan<long> numbers)
    {
        byte[] message = new byte[1 + (numbers.Length * sizeof(long))];
        message[0] = Format;
        for (int i = 0; i < numbers.Length; i++)
            BinaryPrimitives.WriteInt64LittleEndian(message.AsSpan(1 + (i * sizeof(long))), numbers[i]);
        return message;
    }

    public static long DecodeNumber(ReadOnlyMemory<byte> message) => ReadNumberAt(ReadFixedBody(message, 1), 0);

    public static long[] DecodeNumbers(ReadOnlyMemory<byte> message)
    {
        if (message.Length % sizeof(long) != 1)
            throw Malformed($"it has {message.Length} bytes");
        ReadOnlySpan<byte> body = ReadBody(message.Span);
        long[] numbers = new long[body.Length / sizeof(long)];
        for (int i = 0; i < numbers.Length; i++)
            numbers[i] = ReadNumberAt(body, i);
        return numbers;
    }

    public static IEnumerable<long[]> DecodeRows(ReadOnlyMemory<byte> message, int rowLength)
    {
        long[] values = DecodeNumbers(message);
        if (values.Length % rowLength != 0)
            throw Malformed($"it has {values.Length} numbers, in rows of {rowLength}");
        return values.Chunk(rowLength);
    }

    public static ReadOnlySpan<byte> ReadFixedBody(ReadOnlyMemory<byte> message, int count)
    {
        if (message.Length != 1 + (count * sizeof(long)))
            throw Malformed($"it has {message.Length} bytes");
        return ReadBody(message.Span);
    }

    public static ReadOnlySpan<byte> ReadBody(ReadOnlySpan<byte> message)
    {
        if (message[0] != Format)
            throw Malformed($"format {message[0]} is unknown");
        return message[1..];
    }

    public static long ReadNumberAt(ReadOnlySpan<byte> body, int position) =>
        BinaryPrimitives.ReadInt64LittleEndian(body[(position * sizeof(long))..]);

    public static InvalidDataException Malformed(string reason) => new($"A message between nodes is malformed: {reason}.");
}
