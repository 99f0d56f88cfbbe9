using System.IO.Compression;
using Grpc.Net.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>gRPC message compression with zstd (RFC 8878), one frame per message, with the optional checksum.</summary>
internal sealed class ZstdMessageEncoding : ICompressionProvider
{
    public string EncodingName => "zstd";

    /// <summary>Defaults to the fastest compression level, because compression time adds to each message's latency.</summary>
    public Stream CreateCompressionStream(Stream stream, CompressionLevel? compressionLevel)
    {
        int level = compressionLevel switch
        {
            CompressionLevel.Optimal => ZstandardCompressionOptions.DefaultQuality,
            CompressionLevel.SmallestSize => 9, // above it, time grows much faster than size shrinks
            _ => 1,
        };
        return new CompressOnDisposeStream(stream, (message, target) => Encode(message, target, level));
    }

    public Stream CreateDecompressionStream(Stream stream) => new DecompressingStream(EncodingName, new ZstdDecompressor(stream));

    private static void Encode(ReadOnlySpan<byte> message, Stream target, int level)
    {
        using ZstdFrameEncoder encoder = new(level, message.Length);
        target.Write(encoder.Encode(message));
    }
}
