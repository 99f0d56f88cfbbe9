using System.Buffers.Binary;
using System.Text;

namespace Regatta.RaftLog.Engines;

/// <summary>
/// Encodes and decodes small messages between nodes: lists of numbers, and call results (an answer, or a failure with its reason).
/// Malformed bytes cause an <see cref="InvalidDataException"/>.
/// </summary>
/// <remarks>Layout of a list: <c>[format u8 = 1]</c>, then each number as i64 LE.</remarks>
internal static class PeerMessages
{
    private const byte Format = 1;

    /// <summary>Decodes a message that was encoded by <see cref="Numbers"/> and contains exactly two numbers.</summary>
    public static (long First, long Second) DecodePair(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = Whole(message, 2);
        return (At(body, 0), At(body, 1));
    }

    /// <summary>Encodes the result of a call: <c>[failure u8][reason UTF-8]</c> on failure, or <c>[0][answer]</c> on success.</summary>
    public static byte[] EncodeOutcome(GroupFailure failure, string? reason, ReadOnlySpan<byte> answer)
    {
        byte[] text = failure == GroupFailure.None ? [] : Encoding.UTF8.GetBytes(reason ?? "");
        return [(byte)failure, .. text, .. answer];
    }

    public static (GroupFailure Failure, string? Reason, ReadOnlyMemory<byte> Answer) DecodeOutcome(ReadOnlyMemory<byte> message)
    {
        if (message.IsEmpty || message.Span[0] > (byte)GroupFailure.Cancelled)
            throw Malformed("it names no known outcome");
        GroupFailure failure = (GroupFailure)message.Span[0];
        return failure == GroupFailure.None
            ? (failure, null, message[1..])
            : (failure, Encoding.UTF8.GetString(message.Span[1..]), default);
    }

    public static byte[] Numbers(params ReadOnlySpan<long> numbers)
    {
        byte[] message = new byte[1 + (numbers.Length * sizeof(long))];
        message[0] = Format;
        for (int i = 0; i < numbers.Length; i++)
            BinaryPrimitives.WriteInt64LittleEndian(message.AsSpan(1 + (i * sizeof(long))), numbers[i]);
        return message;
    }

    /// <summary>Decodes a message that was encoded by <see cref="Numbers"/> and contains exactly one number.</summary>
    public static long DecodeNumber(ReadOnlyMemory<byte> message) => At(Whole(message, 1), 0);

    /// <summary>Decodes a list of numbers that was encoded by <see cref="Numbers"/>.</summary>
    public static long[] DecodeNumbers(ReadOnlyMemory<byte> message)
    {
        if (message.Length % sizeof(long) != 1)
            throw Malformed($"it has {message.Length} bytes");
        ReadOnlySpan<byte> body = Checked(message.Span);
        long[] numbers = new long[body.Length / sizeof(long)];
        for (int i = 0; i < numbers.Length; i++)
            numbers[i] = At(body, i);
        return numbers;
    }

    /// <summary>Decodes a message made by <see cref="Numbers"/>, and splits its numbers into rows of the given length.</summary>
    public static IEnumerable<long[]> DecodeRows(ReadOnlyMemory<byte> message, int numbers)
    {
        long[] all = DecodeNumbers(message);
        return all.Length % numbers == 0 ? all.Chunk(numbers) : throw Malformed($"it has {all.Length} numbers, in rows of {numbers}");
    }

    /// <summary>Checks that a message holds exactly the given count of numbers, and returns its body.</summary>
    public static ReadOnlySpan<byte> Whole(ReadOnlyMemory<byte> message, int numbers) =>
        message.Length == 1 + (numbers * sizeof(long)) ? Checked(message.Span) : throw Malformed($"it has {message.Length} bytes");

    /// <summary>Checks a message's format byte, and returns the bytes after it.</summary>
    public static ReadOnlySpan<byte> Checked(ReadOnlySpan<byte> message) =>
        message[0] == Format ? message[1..] : throw Malformed($"format {message[0]} is unknown");

    /// <summary>Reads the n-th 64-bit number of a message body, counting from 0.</summary>
    public static long At(ReadOnlySpan<byte> body, int position) =>
        BinaryPrimitives.ReadInt64LittleEndian(body[(position * sizeof(long))..]);

    public static InvalidDataException Malformed(string what) => new($"A message between nodes is malformed: {what}.");
}
