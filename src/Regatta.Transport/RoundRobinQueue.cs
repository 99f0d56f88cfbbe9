using System.Buffers;

namespace Regatta.Transport;

/// <summary>
/// The send queue of a connection between nodes. Raft groups take turns, one frame (piece of a message) each, so a large message of one
/// group delays another group's small one by only one frame. Messages of one group keep their order. Not thread-safe: guarded by the lock
/// of its <c>Outbox</c>.
/// </summary>
internal sealed class RoundRobinQueue(int maxFrameBytes)
{
    /// <summary>
    /// Once this many Raft groups have a queue, the empty queues are removed. Until then they are kept, to save allocations.
    /// </summary>
    private const int MaxIdleGroups = 1024;

    private readonly Dictionary<long, Queue<OutgoingMessage>> _queuesByGroup = [];
    private readonly Queue<(long Group, Queue<OutgoingMessage> Messages)> _readyGroups = new();
    private bool _isPingDue;
    private bool _isPongDue;

    public bool IsEmpty => _readyGroups.Count == 0 && !_isPingDue && !_isPongDue;

    public void AddPing() => _isPingDue = true;

    public void AddPong() => _isPongDue = true;

    public void Add(OutgoingMessage message)
    {
        if (!_queuesByGroup.TryGetValue(message.Group, out Queue<OutgoingMessage>? messages))
        {
            RemoveIdleGroups();
            _queuesByGroup.Add(message.Group, messages = new Queue<OutgoingMessage>());
        }

        messages.Enqueue(message);
        if (messages.Count == 1)
            _readyGroups.Enqueue((message.Group, messages));
    }

    /// <param name="dequeued">
    /// The message that this call removed from the queue, or null. A message is removed after its last frame, or if it was cancelled before
    /// sending began.
    /// </param>
    /// <returns>
    /// The number of bytes written. This is 0 if the queue is empty, or if the call only dropped a cancelled message, in which case
    /// <paramref name="dequeued"/> is set.
    /// </returns>
    public int Write(IBufferWriter<byte> output, out OutgoingMessage? dequeued)
    {
        dequeued = null;
        if (_isPingDue || _isPongDue)
            return WriteKeepAlive(output);
        if (!_readyGroups.TryDequeue(out (long Group, Queue<OutgoingMessage> Messages) next))
            return 0;
        OutgoingMessage message = next.Messages.Peek();
        int bytes = 0;
        bool isLastFrame = true;
        if (message.TryGetNextFrame(maxFrameBytes, out Frame frame, out ReadOnlyMemory<byte> fragment))
        {
            frame.Write(output, fragment.Span);
            bytes = Frame.HeaderBytes + fragment.Length;
            isLastFrame = !frame.HasMore;
        }

        if (isLastFrame)
            dequeued = next.Messages.Dequeue();
        if (next.Messages.Count > 0)
            _readyGroups.Enqueue(next);
        return bytes;
    }

    private int WriteKeepAlive(IBufferWriter<byte> output)
    {
        Frame.Of(_isPongDue ? FrameKind.Pong : FrameKind.Ping).Write(output, default);
        (_isPingDue, _isPongDue) = (_isPingDue && _isPongDue, false);
        return Frame.HeaderBytes;
    }

    private void RemoveIdleGroups()
    {
        if (_queuesByGroup.Count < MaxIdleGroups)
            return;
        foreach (long group in _queuesByGroup.Where(static group => group.Value.Count == 0).Select(static group => group.Key).ToArray())
            _queuesByGroup.Remove(group);
    }
}
