using System.Buffers;
using System.Buffers.Binary;
using Snappier;

namespace Regatta.Protocol.Compression;

/// <summary>
/// Decodes the snappy framing format, chunk by chunk. Snappier's own stream is not safe for untrusted input: it treats a truncated stream
/// as complete, drops input after a chunk header of zeros, does not require the stream identifier, and allocates any length that a chunk
/// claims to have (hundreds of MiB from a dozen bytes).
/// </summary>
/// <remarks>
/// Chunks of reserved skippable types (0x80 to 0xfd) are refused. No encoder writes them, and a flipped bit could turn a data chunk into
/// one, whose content would then be skipped silently. The format has no trailer, so an input that ends between two chunks counts as
/// complete.
/// </remarks>
internal sealed class SnappyFrameDecoder(Stream compressed) : MessageDecompressor
{
    /// <summary>The maximum number of uncompressed bytes in a chunk, as the snappy framing format defines it.</summary>
    private const int MaxUncompressedChunkBytes = 65_536;

    private const int ChecksumLength = 4;
    private const int HeaderLength = 4;

    private byte[] _compressedBuffer = [];
    private byte[] _decodedBuffer = [];
    private int _decodedPosition;
    private int _decodedEnd;
    private bool _hasStreamIdentifier;

    private static ReadOnlySpan<byte> StreamMagic => "sNaPpY"u8;

    public override int Read(Span<byte> buffer)
    {
        while (_decodedPosition == _decodedEnd)
        {
            if (!ReadChunk())
            {
                return 0;
            }
        }

        int read = Math.Min(buffer.Length, _decodedEnd - _decodedPosition);
        _decodedBuffer.AsSpan(_decodedPosition, read).CopyTo(buffer);
        _decodedPosition += read;
        return read;
    }

    public override void Dispose()
    {
        EnsurePooledBuffer(ref _compressedBuffer, 0);
        EnsurePooledBuffer(ref _decodedBuffer, 0);
        _decodedPosition = _decodedEnd = 0;
    }

    /// <summary>Reads and decodes the next chunk. Throws if the input ends in the middle of it.</summary>
    /// <returns>False if there are no more chunks.</returns>
    private bool ReadChunk()
    {
        Span<byte> header = stackalloc byte[HeaderLength];
        int read = compressed.ReadAtLeast(header, HeaderLength, throwOnEndOfStream: false);
        if (read == 0)
        {
            return false;
        }

        Require(read == HeaderLength, "it ends within a chunk's header.");
        SnappyChunkType type = (SnappyChunkType)header[0];
        int length = header[1] | (header[2] << 8) | (header[3] << 16);
        Require(_hasStreamIdentifier || type == SnappyChunkType.StreamIdentifier, "it does not begin with the stream identifier.");
        switch (type)
        {
            case SnappyChunkType.StreamIdentifier:
                Require(length == StreamMagic.Length && ReadBody(length).SequenceEqual(StreamMagic), "the stream identifier is wrong.");
                _hasStreamIdentifier = true;
                break;
            case SnappyChunkType.Compressed:
                Decompress(ReadData(length, Snappy.GetMaxCompressedLength(MaxUncompressedChunkBytes), out uint checksum), checksum);
                break;
            case SnappyChunkType.Uncompressed:
                CopyUncompressed(ReadData(length, MaxUncompressedChunkBytes, out checksum), checksum);
                break;
            case SnappyChunkType.Padding:
                Skip(length);
                break;
            default:
                throw new InvalidDataException($"a chunk has the unknown type {header[0]}.");
        }

        return true;
    }

    private void Decompress(ReadOnlySpan<byte> block, uint checksum)
    {
        // Check the claimed length before allocating memory for it.
        int length = Snappy.GetUncompressedLength(block);
        Require(length is >= 0 and <= MaxUncompressedChunkBytes, "a chunk claims to hold more than 65,536 bytes.");
        EnsurePooledBuffer(ref _decodedBuffer, length);
        Require(
            Snappy.TryDecompress(block, _decodedBuffer.AsSpan(0, length), out int written) && written == length,
            "a chunk does not decompress to the length that it claims.");
        VerifyAndExposeChunk(length, checksum);
    }

    private void CopyUncompressed(ReadOnlySpan<byte> data, uint checksum)
    {
        EnsurePooledBuffer(ref _decodedBuffer, data.Length);
        data.CopyTo(_decodedBuffer);
        VerifyAndExposeChunk(data.Length, checksum);
    }

    private void VerifyAndExposeChunk(int length, uint checksum)
    {
        Require(MaskedCrc32C.Compute(_decodedBuffer.AsSpan(0, length)) == checksum, "a chunk's checksum is wrong.");
        _decodedPosition = 0;
        _decodedEnd = length;
    }

    private ReadOnlySpan<byte> ReadData(int length, int maxData, out uint checksum)
    {
        Require(length >= ChecksumLength && length <= ChecksumLength + maxData, "a chunk's length is out of range.");
        ReadOnlySpan<byte> body = ReadBody(length);
        checksum = BinaryPrimitives.ReadUInt32LittleEndian(body);
        return body[ChecksumLength..];
    }

    private ReadOnlySpan<byte> ReadBody(int length)
    {
        EnsurePooledBuffer(ref _compressedBuffer, length);
        Span<byte> body = _compressedBuffer.AsSpan(0, length);
        Require(compressed.ReadAtLeast(body, length, throwOnEndOfStream: false) == length, "it ends within a chunk.");
        return body;
    }

    private void Skip(int length)
    {
        EnsurePooledBuffer(ref _compressedBuffer, Math.Min(length, MaxUncompressedChunkBytes));
        while (length > 0)
        {
            int read = compressed.Read(_compressedBuffer.AsSpan(0, Math.Min(length, _compressedBuffer.Length)));
            Require(read > 0, "it ends within a chunk.");
            length -= read;
        }
    }

    /// <summary>
    /// Replaces the buffer with one from the pool if it is too small, without copying its content. A length of 0 returns the buffer to the
    /// pool. The caller must first check the length against the chunk size limit.
    /// </summary>
    private static void EnsurePooledBuffer(ref byte[] buffer, int length)
    {
        if (buffer.Length >= length && length > 0)
        {
            return;
        }

        if (buffer.Length > 0)
        {
            ArrayPool<byte>.Shared.Return(buffer);
        }

        buffer = length == 0 ? [] : ArrayPool<byte>.Shared.Rent(length);
    }

    private static void Require(bool condition, string message)
    {
        if (!condition)
        {
            throw new InvalidDataException(message);
        }
    }
}
