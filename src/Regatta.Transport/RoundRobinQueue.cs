using System.Buffers;

namespace Regatta.Transport;

/// <summary>
/// The send queue of a connection between nodes. Raft groups take turns, one frame (piece of a message) each, so a large message of one
/// group delays another group's small one by only one frame. Messages of one group keep their order. Not thread-safe: guarded by the lock
/// of its <c>Outbox</c>.
/// </summary>
internal sealed class RoundRobinQueue(int frameBytes)
{
    /// <summary>
    /// Once this many Raft groups have a queue, the empty queues are removed. Until then they are kept, to save allocations.
    /// </summary>
    private const int GroupsKept = 1024;

    private readonly Dictionary<long, Queue<OutgoingMessage>> _groups = [];
    private readonly Queue<(long Group, Queue<OutgoingMessage> Messages)> _turns = new();
    private bool _owesPing;
    private bool _owesPong;

    public bool IsEmpty => _turns.Count == 0 && !_owesPing && !_owesPong;

    public void AddPing() => _owesPing = true;

    public void AddPong() => _owesPong = true;

    public void Add(OutgoingMessage message)
    {
        if (!_groups.TryGetValue(message.Group, out Queue<OutgoingMessage>? messages))
        {
            ForgetIdle();
            _groups.Add(message.Group, messages = new Queue<OutgoingMessage>());
        }

        messages.Enqueue(message);
        if (messages.Count == 1)
            _turns.Enqueue((message.Group, messages));
    }

    /// <summary>Writes the next frame.</summary>
    /// <param name="ended">
    /// The message that this call removed from the queue, or null. A message is removed after its last frame, or if it was cancelled before
    /// sending began.
    /// </param>
    /// <returns>
    /// The number of bytes written. This is 0 if the queue is empty, or if the call only dropped a cancelled message, in which case
    /// <paramref name="ended"/> is set.
    /// </returns>
    public int Write(IBufferWriter<byte> output, out OutgoingMessage? ended)
    {
        ended = null;
        if (_owesPing || _owesPong)
            return WriteKeepAlive(output);
        if (!_turns.TryDequeue(out (long Group, Queue<OutgoingMessage> Messages) turn))
            return 0;
        OutgoingMessage message = turn.Messages.Peek();
        int bytes = 0;
        bool isOver = true;
        if (message.TryNext(frameBytes, out Frame frame, out ReadOnlyMemory<byte> piece))
        {
            frame.Write(output, piece.Span);
            bytes = Frame.HeaderBytes + piece.Length;
            isOver = !frame.HasMore;
        }

        if (isOver)
            ended = turn.Messages.Dequeue();
        if (turn.Messages.Count > 0)
            _turns.Enqueue(turn);
        return bytes;
    }

    private int WriteKeepAlive(IBufferWriter<byte> output)
    {
        Frame.Of(_owesPong ? FrameKind.Pong : FrameKind.Ping).Write(output, default);
        (_owesPing, _owesPong) = (_owesPing && _owesPong, false);
        return Frame.HeaderBytes;
    }

    private void ForgetIdle()
    {
        if (_groups.Count < GroupsKept)
            return;
        foreach (long group in _groups.Where(static group => group.Value.Count == 0).Select(static group => group.Key).ToArray())
            _groups.Remove(group);
    }
}
