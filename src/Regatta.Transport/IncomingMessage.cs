using System.Buffers;

namespace Regatta.Transport;

/// <summary>Not thread-safe: used by the connection's read loop.</summary>
internal sealed class IncomingMessage(Frame firstFrame) : IDisposable
{
    private readonly List<(byte[] Buffer, int Length)> _fragments = [];

    public int Length { get; private set; }

    public bool IsContinuedBy(Frame frame) =>
        frame.CallId == firstFrame.CallId && frame.Kind == firstFrame.Kind && frame.Method == firstFrame.Method;

    public bool IsRequest(uint callId) => firstFrame.Kind == FrameKind.Request && firstFrame.CallId == callId;

    public void Add(ReadOnlySequence<byte> fragment)
    {
        int length = (int)fragment.Length;
        byte[] buffer = ArrayPool<byte>.Shared.Rent(length);
        fragment.CopyTo(buffer);
        _fragments.Add((buffer, length));
        Length += length;
    }

    /// <param name="target">Has at least <see cref="Length"/> bytes.</param>
    public void CopyTo(Span<byte> target)
    {
        foreach ((byte[] buffer, int length) in _fragments)
        {
            buffer.AsSpan(0, length).CopyTo(target);
            target = target[length..];
        }
    }

    public void Dispose()
    {
        foreach ((byte[] buffer, _) in _fragments)
            ArrayPool<byte>.Shared.Return(buffer);
        _fragments.Clear();
    }
}
