using System.Buffers;
using System.IO.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>Decodes zstd frames whose window is at most 8 MiB, which is what RFC 8878 asks every decoder to support.</summary>
internal sealed class ZstdDecompressor(Stream compressed) : FrameDecompressor(compressed)
{
    /// <summary>With zstd's default limit, a frame header of six bytes could make the node allocate 128 MiB.</summary>
    private const int MaxWindowLog = 23;

    private readonly ZstandardDecoder _decoder = new(MaxWindowLog);

    public override void Dispose() => _decoder.Dispose();

    protected override OperationStatus Decompress(ReadOnlySpan<byte> source, Span<byte> target, out int consumed, out int written)
    {
        try
        {
            return _decoder.Decompress(source, target, out consumed, out written);
        }
        catch (IOException e)
        {
            throw new InvalidDataException("its window is larger than 8 MiB.", e);
        }
    }

    protected override void BeginNextFrame() => _decoder.Reset();
}
