using System.Buffers;

namespace Regatta.Protocol.Compression;

/// <summary>Feeds a message to one of .NET's decoders. Unlike .NET's streams, it refuses a message that ends within a frame.</summary>
internal abstract class FrameDecompressor(Stream compressed) : MessageDecompressor
{
    private const int InputBufferBytes = 4 << 10;

    private readonly byte[] _input = new byte[InputBufferBytes];
    private ReadOnlyMemory<byte> _unread;
    private OperationStatus? _status;

    private bool IsBetweenFrames => _status is null or OperationStatus.Done;

    public sealed override int Read(Span<byte> buffer)
    {
        while (true)
        {
            if (_unread.IsEmpty)
                _unread = _input.AsMemory(0, compressed.Read(_input));
            bool hasInput = !_unread.IsEmpty;
            if (!hasInput && IsBetweenFrames)
                return 0;
            if (_status == OperationStatus.Done)
                BeginNextFrame();
            _status = Decompress(_unread.Span, buffer, out int consumed, out int written);
            if (_status == OperationStatus.InvalidData)
                throw new InvalidDataException("it is damaged.");
            _unread = _unread[consumed..];
            if (written > 0)
                return written;
            if (!hasInput && !IsBetweenFrames)
                throw new InvalidDataException("it ends early.");
        }
    }

    protected abstract OperationStatus Decompress(ReadOnlySpan<byte> source, Span<byte> target, out int consumed, out int written);

    /// <exception cref="InvalidDataException">The encoding allows only one frame.</exception>
    protected abstract void BeginNextFrame();
}
