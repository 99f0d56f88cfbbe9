using System.IO.Compression;
using Google.Protobuf;
using Regatta.Protocol.Compression;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Compresses changes and snapshots for other sites with zstd (docs/design/replication.md#compression). No state outlives a call, so an
/// idle node holds no memory for it, and one table's content never affects the size of another's. Thread-safe.
/// </summary>
internal static class LinkCompression
{
    /// <summary>Less than this fills only a packet or two, and is sent as it is.</summary>
    public const int MinBytesToCompress = 2 << 10;

    // Frames are independent. So a batch that has grown still begins with the same frames, and an interrupted transfer can resume.
    private const int FrameBytes = 64 << 10;

    private const int ZstdLevel = 1;

    /// <summary>Returns the zstd frames. Null if the data is small, or as soon as the frames so far save less than an eighth.</summary>
    public static ByteString? TryCompress(ReadOnlySpan<byte> data) => data.Length < MinBytesToCompress ? null : TryCompressZstdFrames(data);

    /// <summary>Decompresses straight into the result, so the window that a frame asks for is never allocated.</summary>
    /// <param name="length">The uncompressed length that the sender states.</param>
    /// <exception cref="InvalidDataException">The frames are damaged, or their length is another or above the limit.</exception>
    public static ByteString Decompress(ByteString frames, uint length, int maxBytes)
    {
        if (length > maxBytes)
            throw Invalid($"it has {length} bytes, and the limit is {maxBytes}");
        if (!ZstandardDecoder.TryGetMaxDecompressedLength(frames.Span, out long statedLength) || statedLength != length)
            throw Invalid($"its frames do not state a length of {length} bytes");
        byte[] data = GC.AllocateUninitializedArray<byte>((int)length);
        if (!ZstandardDecoder.TryDecompress(frames.Span, data, out int written) || written != length)
            throw Invalid("it is damaged, or ends early");
        return WireBytes.Wrap(data);
    }

    /// <summary>
    /// The bytes that compression has saved on the batch that this update completes. Credit, budgets and message limits add them to its
    /// encoded size.
    /// </summary>
    public static long SavedBytes(TableUpdate update) =>
        Math.Max(0, update.UncompressedBytes - (update.Part?.TotalBytes ?? (long)update.Commands.Length));

    public static long UncompressedSize(TableUpdate update) => update.CalculateSize() + SavedBytes(update);

    private static ByteString? TryCompressZstdFrames(ReadOnlySpan<byte> data)
    {
        using ZstdFrameEncoder encoder = new(ZstdLevel, Math.Min(data.Length, FrameBytes));
        List<byte[]> frames = [];
        int written = 0;
        for (int read = 0; read < data.Length;)
        {
            ReadOnlySpan<byte> chunk = data.Slice(read, Math.Min(FrameBytes, data.Length - read));
            ReadOnlySpan<byte> frame = encoder.Encode(chunk);
            (read, written) = (read + chunk.Length, written + frame.Length);
            if (written > read - (read / 8))
                return null;
            frames.Add(frame.ToArray());
        }

        return WireBytes.Wrap(frames is [var only] ? only : Concat(frames, written));
    }

    private static byte[] Concat(List<byte[]> frames, int length)
    {
        byte[] result = GC.AllocateUninitializedArray<byte>(length);
        int offset = 0;
        foreach (byte[] frame in frames)
        {
            frame.CopyTo(result, offset);
            offset += frame.Length;
        }

        return result;
    }

    private static InvalidDataException Invalid(string reason) => new($"the upstream site sent invalid compressed data: {reason}");
}
