using System.Buffers;
using System.Buffers.Binary;
using System.Text;

namespace Regatta.Benchmarks.Load;

internal enum HttpFrameKind : byte
{
    Data = 0,
    Headers = 1,
    Reset = 3,
    Settings = 4,
    Ping = 6,
    GoAway = 7,
    WindowUpdate = 8,
}

/// <summary>HTTP/2 frames of a gRPC client (RFC 9113), as far as <see cref="LoadConnection"/> needs them.</summary>
internal static class HttpFrames
{
    public const int HeaderBytes = 9;

    /// <summary>Of Data and Headers: the stream's last frame.</summary>
    public const byte EndStream = 1;

    /// <summary>Of Settings and Ping.</summary>
    public const byte Acknowledgement = 1;

    public const int MaxConcurrentStreams = 3;

    private const byte EndHeaders = 4;
    private const int HeaderTableSize = 1;
    private const int EnablePush = 2;
    private const int InitialWindowSize = 4;

    // RFC 7541: a literal field that is not indexed, with the name "grpc-status" as text or in the Huffman code, and the value "0".
    private static readonly byte[] StatusOk = [11, .. "grpc-status"u8, 1, (byte)'0'];
    private static readonly byte[] StatusOkHuffman = [0x88, 0x9a, 0xca, 0xc8, 0xb2, 0x12, 0x34, 0xda, 0x8f, 1, (byte)'0'];

    /// <summary>The start of a connection: replies without a header table, large windows.</summary>
    public static void WritePreface(IBufferWriter<byte> output)
    {
        output.Write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"u8);
        Span<byte> settings = stackalloc byte[18];
        WriteSetting(settings, HeaderTableSize, 0);
        WriteSetting(settings[6..], EnablePush, 0);
        WriteSetting(settings[12..], InitialWindowSize, 1 << 30);
        Write(output, HttpFrameKind.Settings, 0, 0, settings);
        WriteWindowUpdate(output, int.MaxValue - ushort.MaxValue);
    }

    public static void Write(IBufferWriter<byte> output, HttpFrameKind kind, byte flags, uint stream, ReadOnlySpan<byte> content)
    {
        Span<byte> header = output.GetSpan(HeaderBytes);
        BinaryPrimitives.WriteInt32BigEndian(header, content.Length << 8);
        header[3] = (byte)kind;
        header[4] = flags;
        BinaryPrimitives.WriteUInt32BigEndian(header[5..], stream);
        output.Advance(HeaderBytes);
        output.Write(content);
    }

    public static void WriteWindowUpdate(IBufferWriter<byte> output, int bytes)
    {
        Span<byte> content = stackalloc byte[4];
        BinaryPrimitives.WriteInt32BigEndian(content, bytes);
        Write(output, HttpFrameKind.WindowUpdate, 0, 0, content);
    }

    public static void WriteCall(IBufferWriter<byte> output, uint stream, ReadOnlySpan<byte> headers, ReadOnlySpan<byte> message)
    {
        Write(output, HttpFrameKind.Headers, EndHeaders, stream, headers);
        Write(output, HttpFrameKind.Data, EndStream, stream, message);
    }

    /// <summary>A call whose client may send more messages.</summary>
    public static void WriteStream(IBufferWriter<byte> output, uint stream, ReadOnlySpan<byte> headers, ReadOnlySpan<byte> message)
    {
        Write(output, HttpFrameKind.Headers, EndHeaders, stream, headers);
        Write(output, HttpFrameKind.Data, 0, stream, message);
    }

    /// <summary>The header fields of a gRPC call, encoded without a header table, so that they are the same for each call.</summary>
    /// <param name="session">The token of a session; empty: none.</param>
    public static byte[] CallHeaders(string authority, string path, string session, bool isSecure) =>
    [
        0x83, // :method POST
        (byte)(isSecure ? 0x87 : 0x86), // :scheme https, or http
        .. Literal([0x01], authority), // :authority
        .. Literal([0x04], path), // :path
        .. Literal([0x0f, 0x10], "application/grpc"), // content-type
        .. Literal([0x00, 2, .. "te"u8], "trailers"),
        .. session.Length > 0 ? Literal([0x00, 15, .. "regatta-session"u8], session) : [],
    ];

    /// <summary>Whether the trailers of a call say that it succeeded.</summary>
    public static bool IsOk(ReadOnlySpan<byte> trailers) => trailers.IndexOf(StatusOk) >= 0 || trailers.IndexOf(StatusOkHuffman) >= 0;

    /// <returns>The setting's value; null when the frame does not have it.</returns>
    public static int? FindSetting(ReadOnlySpan<byte> settings, int id)
    {
        for (; settings.Length >= 6; settings = settings[6..])
        {
            if (BinaryPrimitives.ReadUInt16BigEndian(settings) == id)
                return (int)Math.Min(int.MaxValue, BinaryPrimitives.ReadUInt32BigEndian(settings[2..]));
        }

        return null;
    }

    private static byte[] Literal(byte[] name, string value) => [.. name, checked((byte)value.Length), .. Encoding.ASCII.GetBytes(value)];

    private static void WriteSetting(Span<byte> output, ushort id, uint value)
    {
        BinaryPrimitives.WriteUInt16BigEndian(output, id);
        BinaryPrimitives.WriteUInt32BigEndian(output[2..], value);
    }
}
