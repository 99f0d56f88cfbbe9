using System.IO.Compression;
using Grpc.Net.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>Compresses and decompresses gRPC messages with gzip (RFC 1952). Each message is one complete gzip stream.</summary>
internal sealed class GzipMessageEncoding : ICompressionProvider
{
    public string EncodingName => "gzip";

    /// <summary>
    /// Creates a stream that compresses one message. The default level is the fastest, because compression time adds to latency.
    /// </summary>
    public Stream CreateCompressionStream(Stream stream, CompressionLevel? compressionLevel)
    {
        CompressionLevel level = compressionLevel ?? CompressionLevel.Fastest;
        return new CompressOnDisposeStream(stream, (message, target) => Encode(message, target, level));
    }

    public Stream CreateDecompressionStream(Stream stream) => new DecompressingStream(EncodingName, new GzipDecompressor(stream));

    private static void Encode(ReadOnlySpan<byte> message, Stream target, CompressionLevel level)
    {
        if (message.IsEmpty)
        {
            // GZipStream writes no bytes for an empty message, and Go's gRPC rejects that. Write a valid empty gzip stream instead.
            target.Write(EmptyGzipStream);
            return;
        }

        using GZipStream gzip = new(target, level, leaveOpen: true);
        gzip.Write(message);
    }

    /// <summary>An empty message in gzip: a header without timestamp or OS, one empty final block, checksum 0 and length 0.</summary>
    private static ReadOnlySpan<byte> EmptyGzipStream =>
        [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0];
}
