using System.Buffers;
using System.IO.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>Decompresses a gzip message. It refuses a second member (RFC 1952), which no gRPC library sends.</summary>
internal sealed class GzipDecompressor(Stream compressed) : FrameDecompressor(compressed)
{
    private readonly GZipDecoder _decoder = new();

    public override void Dispose() => _decoder.Dispose();

    protected override OperationStatus Decompress(ReadOnlySpan<byte> source, Span<byte> target, out int consumed, out int written) =>
        _decoder.Decompress(source, target, out consumed, out written);

    protected override void BeginNextFrame() => throw new InvalidDataException("it has data after its end.");
}
