using System.Buffers;
using System.IO.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>Writes independent zstd frames that state their length and have a checksum. Not thread-safe.</summary>
/// <param name="maxInputBytes">The most that one frame will hold.</param>
internal sealed class ZstdFrameEncoder(int quality, int maxInputBytes) : IDisposable
{
    private readonly ZstandardEncoder _encoder = new(new ZstandardCompressionOptions { Quality = quality, AppendChecksum = true });
    private readonly byte[] _frame = ArrayPool<byte>.Shared.Rent((int)ZstandardEncoder.GetMaxCompressedLength(maxInputBytes));

    /// <returns>The frame. It is valid until the next call.</returns>
    public ReadOnlySpan<byte> Encode(ReadOnlySpan<byte> input)
    {
        _encoder.Reset();
        // In one call, zstd knows the input's size, and fits its hash tables and its window to it.
        OperationStatus status = _encoder.Compress(input, _frame, out _, out int written, isFinalBlock: true);
        if (status != OperationStatus.Done)
            throw new InvalidOperationException($"Compressing {input.Length} bytes ended with {status}.");
        return _frame.AsSpan(0, written);
    }

    public void Dispose()
    {
        _encoder.Dispose();
        ArrayPool<byte>.Shared.Return(_frame);
    }
}
