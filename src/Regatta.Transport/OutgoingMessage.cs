namespace Regatta.Transport;

/// <summary>Guarded by the lock of its <c>Outbox</c>.</summary>
/// <param name="call">For a request, the call that awaits the reply; otherwise null.</param>
internal sealed class OutgoingMessage(FrameKind kind, long group, uint id, PeerMethod method, ReadOnlyMemory<byte> body, OutgoingCall? call)
{
    private ReadOnlyMemory<byte> _body = body;
    private int _writtenBytes;
    private bool _isAbandoned;

    public long Group => group;

    public OutgoingCall? Call => call;

    /// <summary>To be disposed once the last frame has been copied.</summary>
    public IDisposable? BodyOwner { get; init; }

    /// <summary>
    /// If the message was cancelled partway, this is a final <c>Abandoned</c> frame. If it was cancelled before its first frame, nothing is
    /// sent.
    /// </summary>
    public bool TryGetNextFrame(int maxFrameBytes, out Frame frame, out ReadOnlyMemory<byte> fragment)
    {
        if (_isAbandoned)
        {
            fragment = default;
            frame = new Frame(0, group, id, FrameKind.Abandoned, HasMore: false, method);
            return _writtenBytes > 0;
        }

        int length = Math.Min(maxFrameBytes, _body.Length - _writtenBytes);
        fragment = _body.Slice(_writtenBytes, length);
        _writtenBytes += length;
        frame = new Frame(length, group, id, kind, _writtenBytes < _body.Length, method);
        return true;
    }

    /// <summary>Stops sending this message and releases its body, so that the caller can reuse the buffer.</summary>
    public void Abandon()
    {
        _isAbandoned = true;
        _body = default;
    }
}
