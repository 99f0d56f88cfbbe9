using System.Buffers.Binary;
using System.IO.Compression;
using System.IO.Hashing;

namespace Regatta.Protocol.Compression;

/// <summary>
/// Decompresses a gzip message, and checks that it ends with the correct trailer (checksum and length). <see cref="GZipStream"/> alone
/// would accept truncated input and ignore trailing data. Concatenated gzip streams ("members" in RFC 1952) are refused, but no gRPC
/// library sends them.
/// </summary>
internal sealed class GzipDecoder : MessageDecompressor
{
    /// <summary>The size of the smallest valid gzip stream: a 10-byte header, a 2-byte body and the trailer.</summary>
    private const int MinStreamLength = 10 + 2 + LastBytesTrackingStream.TailLength;

    private readonly LastBytesTrackingStream _input;
    private readonly GZipStream _gzip;
    private readonly Crc32 _checksum = new();
    private uint _decompressedLength;

    public GzipDecoder(Stream compressed)
    {
        _input = new LastBytesTrackingStream(compressed);
        _gzip = new GZipStream(_input, CompressionMode.Decompress);
    }

    public override int Read(Span<byte> buffer)
    {
        int read = _gzip.Read(buffer);
        if (read == 0)
        {
            VerifyTrailer();
            return 0;
        }

        _checksum.Append(buffer[..read]);
        _decompressedLength += (uint)read; // modulo 2^32, as the trailer has it
        return read;
    }

    public override void Dispose() => _gzip.Dispose();

    private void VerifyTrailer()
    {
        _input.SkipToEnd();
        if (_input.TotalBytesRead == 0)
        {
            return;
        }

        bool isComplete = _input.TotalBytesRead >= MinStreamLength
            && BinaryPrimitives.ReadUInt32LittleEndian(_input.Tail) == _checksum.GetCurrentHashAsUInt32()
            && BinaryPrimitives.ReadUInt32LittleEndian(_input.Tail[4..]) == _decompressedLength;
        if (!isComplete)
        {
            throw new InvalidDataException("it ends early, or its checksum or length is not that of its content.");
        }
    }
}
