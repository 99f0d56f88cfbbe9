using System.Buffers;

namespace Regatta.Transport;

/// <summary>
/// Reassembles the frames of one connection into messages, and passes requests to the <c>RequestServer</c> and replies to their callers.
/// Exceeding a size limit is a protocol error. Not thread-safe: used by the connection's reader.
/// </summary>
internal sealed class Inbox(PeerNetworkOptions options, Outbox outbox, RequestServer server, Action onPong) : IDisposable
{
    /// <summary>The pool keeps what it gets, so it gets no buffer that is rarely needed.</summary>
    private const int MaxPooledBytes = 4 << 20;

    private readonly Dictionary<long, IncomingMessage> _partialMessages = [];

    /// <exception cref="MalformedFrameException">The frame is invalid, so the connection must be closed.</exception>
    public void Receive(Frame frame, ReadOnlySequence<byte> body)
    {
        switch (frame.Kind)
        {
            case FrameKind.Ping:
                outbox.SendKeepAlive(FrameKind.Pong);
                break;
            case FrameKind.Pong:
                onPong();
                break;
            case FrameKind.Request or FrameKind.Reply or FrameKind.Failure or FrameKind.Message:
                ReceiveFragment(frame, body);
                break;
            case FrameKind.Closing:
                outbox.RefuseCalls("the other node no longer trusts this node's CA");
                break;
            case FrameKind.Abandoned:
                DiscardPartialRequest(frame);
                break;
            default:
                throw new MalformedFrameException($"it sent a frame of kind {frame.Kind} after the handshake");
        }
    }

    public void Dispose()
    {
        foreach (IncomingMessage message in _partialMessages.Values)
            message.Dispose();
        _partialMessages.Clear();
    }

    private void ReceiveFragment(Frame frame, ReadOnlySequence<byte> body)
    {
        bool isContinuation = _partialMessages.TryGetValue(frame.Group, out IncomingMessage? message);
        if (isContinuation && !message!.IsContinuedBy(frame))
            throw new MalformedFrameException($"it began a message of group {frame.Group} before the previous one was complete");
        int length = (message?.Length ?? 0) + frame.Length;
        if (length > options.MaxMessageBytes)
            throw new MalformedFrameException($"it sent a message of more than {options.MaxMessageBytes} bytes");
        if (frame is { HasMore: true, Length: 0 })
            throw new MalformedFrameException("it sent an empty piece of a message");
        Validate(frame, length);
        if (!isContinuation && !frame.HasMore)
        {
            if (frame.Kind == FrameKind.Message && body.IsSingleSegment)
                server.Receive(frame.Method, body.First);
            else
                Deliver(frame, body.ToArray());
            return;
        }

        if (!isContinuation)
            _partialMessages.Add(frame.Group, message = new IncomingMessage(frame));
        message!.Add(body);
        if (frame.HasMore)
            return;
        _partialMessages.Remove(frame.Group);
        using (message)
            Deliver(frame, message);
    }

    private void Deliver(Frame frame, IncomingMessage message)
    {
        // Only a one-way message is known to be unused when its handler returns.
        if (frame.Kind == FrameKind.Message && message.Length <= MaxPooledBytes)
        {
            using IMemoryOwner<byte> pooled = MemoryPool<byte>.Shared.Rent(message.Length);
            message.CopyTo(pooled.Memory.Span);
            server.Receive(frame.Method, pooled.Memory[..message.Length]);
            return;
        }

        byte[] body = GC.AllocateUninitializedArray<byte>(message.Length);
        message.CopyTo(body);
        Deliver(frame, body);
    }

    private void Validate(Frame frame, int length)
    {
        if (frame.Kind == FrameKind.Request)
            server.CheckPendingBytesLimit(frame.Group, length);
        else if (frame.Kind != FrameKind.Message && !outbox.IsAwaitingReply(frame.Group, frame.CallId))
            throw new MalformedFrameException("it sent a reply without a request");
    }

    private void Deliver(Frame frame, byte[] message)
    {
        if (frame.Kind == FrameKind.Request)
            server.Add(new IncomingRequest(frame.Group, frame.CallId, frame.Method, message));
        else if (frame.Kind == FrameKind.Message)
            server.Receive(frame.Method, message);
        else
            outbox.Complete(frame.CallId, frame.Kind, message);
    }

    private void DiscardPartialRequest(Frame frame)
    {
        if (!_partialMessages.Remove(frame.Group, out IncomingMessage? message))
            throw new MalformedFrameException("it cancelled a request that it had not begun");
        using (message)
        {
            if (!message.IsRequest(frame.CallId))
                throw new MalformedFrameException("it cancelled a different request than the one it was sending");
        }
    }
}
