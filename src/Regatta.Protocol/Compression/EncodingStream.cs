using System.Buffers;

namespace Regatta.Protocol.Compression;

/// <summary>Compresses a whole gRPC message and writes it to a stream.</summary>
internal delegate void MessageEncoder(ReadOnlySpan<byte> message, Stream target);

/// <summary>
/// Buffers a gRPC message, and compresses it in one step when the stream is disposed. The encoder compresses better when it knows the size.
/// It can also encode an empty message correctly, whereas a streaming compressor would write no bytes, which peers reject.
/// </summary>
internal sealed class EncodingStream(Stream target, MessageEncoder encode) : SequentialStream
{
    private byte[] _message = [];
    private int _length;
    private bool _disposed;

    public override bool CanWrite => !_disposed;

    public override void Write(ReadOnlySpan<byte> buffer)
    {
        ObjectDisposedException.ThrowIf(_disposed, this);
        if (buffer.Length > _message.Length - _length)
        {
            Grow(checked(_length + buffer.Length));
        }

        buffer.CopyTo(_message.AsSpan(_length));
        _length += buffer.Length;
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
                encode(_message.AsSpan(0, _length), target);
            }
            finally
            {
                Return(_message);
                _message = [];
            }
        }

        base.Dispose(disposing);
    }

    private void Grow(int needed)
    {
        int doubled = (int)Math.Min(2L * _message.Length, Array.MaxLength);
        byte[] larger = ArrayPool<byte>.Shared.Rent(Math.Max(needed, doubled));
        _message.AsSpan(0, _length).CopyTo(larger);
        Return(_message);
        _message = larger;
    }

    private static void Return(byte[] buffer)
    {
        if (buffer.Length > 0)
        {
            ArrayPool<byte>.Shared.Return(buffer);
        }
    }
}
