using System.Buffers;

namespace Regatta.Protocol.Compression;

/// <summary>Compresses a whole gRPC message and writes it to a stream.</summary>
internal delegate void MessageCompressor(ReadOnlySpan<byte> message, Stream target);

/// <summary>
/// Buffers a gRPC message, and compresses it in one step when the stream is disposed. The encoder compresses better when it knows the size.
/// It can also encode an empty message correctly, whereas a streaming compressor would write no bytes, which peers reject.
/// </summary>
internal sealed class CompressOnDisposeStream(Stream target, MessageCompressor encode) : NonSeekableStream
{
    private byte[] _uncompressedBuffer = [];
    private int _bufferedBytes;
    private bool _disposed;

    public override bool CanWrite => !_disposed;

    public override void Write(ReadOnlySpan<byte> buffer)
    {
        ObjectDisposedException.ThrowIf(_disposed, this);
        if (buffer.Length > _uncompressedBuffer.Length - _bufferedBytes)
        {
            Grow(checked(_bufferedBytes + buffer.Length));
        }

        buffer.CopyTo(_uncompressedBuffer.AsSpan(_bufferedBytes));
        _bufferedBytes += buffer.Length;
    }

    public override void Write(byte[] buffer, int offset, int count) => Write(buffer.AsSpan(offset, count));

    /// <summary>Does nothing: a message is encoded as a whole, on disposal.</summary>
    public override void Flush()
    {
    }

    protected override void Dispose(bool disposing)
    {
        if (disposing && !_disposed)
        {
            _disposed = true;
            try
            {
                encode(_uncompressedBuffer.AsSpan(0, _bufferedBytes), target);
            }
            finally
            {
                ReturnToPool(_uncompressedBuffer);
                _uncompressedBuffer = [];
            }
        }

        base.Dispose(disposing);
    }

    private void Grow(int minCapacity)
    {
        int doubled = (int)Math.Min(2L * _uncompressedBuffer.Length, Array.MaxLength);
        byte[] newBuffer = ArrayPool<byte>.Shared.Rent(Math.Max(minCapacity, doubled));
        _uncompressedBuffer.AsSpan(0, _bufferedBytes).CopyTo(newBuffer);
        ReturnToPool(_uncompressedBuffer);
        _uncompressedBuffer = newBuffer;
    }

    private static void ReturnToPool(byte[] buffer)
    {
        if (buffer.Length > 0)
        {
            ArrayPool<byte>.Shared.Return(buffer);
        }
    }
}
