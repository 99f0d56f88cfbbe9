using System.Buffers;
using System.Buffers.Binary;

namespace Regatta.Transport;

/// <summary>The values are part of the wire format and must not change.</summary>
internal enum FrameKind : byte
{
    Hello = 1,
    Accepted = 2,

    /// <summary>Rejects the peer's handshake with an error message. The connection is then closed.</summary>
    Refused = 3,
    Ping = 4,
    Pong = 5,
    Request = 6,
    Reply = 7,

    /// <summary>A reply that carries the message of an exception.</summary>
    Failure = 8,

    /// <summary>Tells the receiver to discard a partly sent request, because the caller has cancelled it.</summary>
    Abandoned = 9,

    /// <summary>A one-way message, which gets no reply.</summary>
    Message = 10,

    /// <summary>The sender is about to close the connection, so the receiver must not start new calls on it.</summary>
    Closing = 11,
}

/// <summary>
/// The header of a frame. Messages between nodes are split into frames, so that all Raft groups can share one connection.
/// </summary>
/// <remarks>
/// Layout, little-endian: [length u32][group i64][call u32][kind u8][method u8]. <c>HasMore</c> is the highest bit of the kind byte.
/// </remarks>
/// <param name="Length">Payload bytes in this frame.</param>
/// <param name="CallId">The call id, chosen by the caller; the reply repeats it.</param>
/// <param name="HasMore">More frames of the same message follow.</param>
internal readonly record struct Frame(int Length, long Group, uint CallId, FrameKind Kind, bool HasMore, PeerMethod Method)
{
    public const int HeaderBytes = 18;
    private const byte HasMoreBit = 0x80;

    public static Frame Of(FrameKind kind, int length = 0) => new(length, 0, 0, kind, HasMore: false, 0);

    /// <summary>Reads the next frame and advances the buffer past it. Returns false if the whole frame has not arrived yet.</summary>
    /// <exception cref="MalformedFrameException">The data is not a valid frame.</exception>
    public static bool TryRead(ref ReadOnlySequence<byte> buffer, int maxBytes, out Frame frame, out ReadOnlySequence<byte> body)
    {
        frame = default;
        body = default;
        if (buffer.Length < HeaderBytes)
            return false;
        Span<byte> header = stackalloc byte[HeaderBytes];
        buffer.Slice(0, HeaderBytes).CopyTo(header);
        frame = Decode(header, maxBytes);
        if (buffer.Length < HeaderBytes + frame.Length)
            return false;
        body = buffer.Slice(HeaderBytes, frame.Length);
        buffer = buffer.Slice(HeaderBytes + frame.Length);
        return true;
    }

    public void Write(IBufferWriter<byte> output, ReadOnlySpan<byte> body)
    {
        Span<byte> header = output.GetSpan(HeaderBytes);
        BinaryPrimitives.WriteInt32LittleEndian(header, Length);
        BinaryPrimitives.WriteInt64LittleEndian(header[4..], Group);
        BinaryPrimitives.WriteUInt32LittleEndian(header[12..], CallId);
        header[16] = (byte)((byte)Kind | (HasMore ? HasMoreBit : 0));
        header[17] = (byte)Method;
        output.Advance(HeaderBytes);
        output.Write(body);
    }

    private static Frame Decode(ReadOnlySpan<byte> header, int maxBytes)
    {
        uint length = BinaryPrimitives.ReadUInt32LittleEndian(header);
        FrameKind kind = (FrameKind)(header[16] & ~HasMoreBit);
        if (kind is < FrameKind.Hello or > FrameKind.Closing)
            throw new MalformedFrameException("it sent a frame of an unknown kind");
        if (length > maxBytes)
            throw new MalformedFrameException($"it sent a frame of more than {maxBytes} bytes");
        return new Frame(
            (int)length,
            BinaryPrimitives.ReadInt64LittleEndian(header[4..]),
            BinaryPrimitives.ReadUInt32LittleEndian(header[12..]),
            kind,
            (header[16] & HasMoreBit) != 0,
            (PeerMethod)header[17]);
    }
}

/// <summary>
/// Another node has violated the wire protocol, for example with an invalid or oversized frame. The connection must be closed.
/// </summary>
/// <param name="reason">What the peer did wrong, worded as "it sent ...".</param>
internal sealed class MalformedFrameException(string reason) : IOException(reason);
