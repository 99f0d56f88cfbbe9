using System.Buffers;

namespace Regatta.Transport;

/// <summary>
/// Reassembles the frames of one connection into messages, and passes requests to the <c>RequestServer</c> and replies to their callers.
/// Exceeding a size limit is a protocol error. Not thread-safe: used by the connection's reader.
/// </summary>
internal sealed class Inbox(PeerNetworkOptions options, Outbox outbox, RequestServer server, Action onPong) : IDisposable
{
    private readonly Dictionary<long, IncomingMessage> _parts = [];

    /// <summary>Handles one received frame.</summary>
    /// <exception cref="MalformedFrameException">The frame is invalid, so the connection must be closed.</exception>
    public void Take(Frame frame, ReadOnlySequence<byte> body)
    {
        switch (frame.Kind)
        {
            case FrameKind.Ping:
                outbox.KeepAlive(FrameKind.Pong);
                break;
            case FrameKind.Pong:
                onPong();
                break;
            case FrameKind.Request or FrameKind.Reply or FrameKind.Failure or FrameKind.Message:
                TakePiece(frame, body);
                break;
            case FrameKind.Closing:
                outbox.RefuseCalls("the other node no longer trusts this node's CA");
                break;
            case FrameKind.Abandoned:
                Abandon(frame);
                break;
            default:
                throw new MalformedFrameException($"it sent a frame of kind {frame.Kind} after the handshake");
        }
    }

    public void Dispose()
    {
        foreach (IncomingMessage part in _parts.Values)
            part.Dispose();
        _parts.Clear();
    }

    private void TakePiece(Frame frame, ReadOnlySequence<byte> body)
    {
        bool hasBegun = _parts.TryGetValue(frame.Group, out IncomingMessage? part);
        if (hasBegun && !part!.Continues(frame))
            throw new MalformedFrameException($"it began a message of group {frame.Group} before the previous one was complete");
        int length = (part?.Length ?? 0) + frame.Length;
        if (length > options.MaxMessageBytes)
            throw new MalformedFrameException($"it sent a message of more than {options.MaxMessageBytes} bytes");
        if (frame is { HasMore: true, Length: 0 })
            throw new MalformedFrameException("it sent an empty piece of a message");
        Check(frame, length);
        if (!hasBegun && !frame.HasMore)
        {
            if (frame.Kind == FrameKind.Message && body.IsSingleSegment)
                server.Receive(frame.Method, body.First);
            else
                Deliver(frame, body.ToArray());
            return;
        }

        if (!hasBegun)
            _parts.Add(frame.Group, part = new IncomingMessage(frame));
        part!.Add(body);
        if (frame.HasMore)
            return;
        _parts.Remove(frame.Group);
        using (part)
            Deliver(frame, part.Join());
    }

    private void Check(Frame frame, int length)
    {
        if (frame.Kind == FrameKind.Request)
            server.Check(frame.Group, length);
        else if (frame.Kind != FrameKind.Message && !outbox.Expects(frame.Group, frame.Call))
            throw new MalformedFrameException("it sent a reply without a request");
    }

    private void Deliver(Frame frame, byte[] message)
    {
        if (frame.Kind == FrameKind.Request)
            server.Add(new IncomingRequest(frame.Group, frame.Call, frame.Method, message));
        else if (frame.Kind == FrameKind.Message)
            server.Receive(frame.Method, message);
        else
            outbox.Complete(frame.Call, frame.Kind, message);
    }

    private void Abandon(Frame frame)
    {
        if (!_parts.Remove(frame.Group, out IncomingMessage? part))
            throw new MalformedFrameException("it cancelled a request that it had not begun");
        using (part)
        {
            if (!part.IsRequest(frame.Call))
                throw new MalformedFrameException("it cancelled a different request than the one it was sending");
        }
    }
}
