using System.Security.Cryptography;
using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>
/// Frames also serve as heartbeats, so one exchange of frames covers all Raft groups. Only the loop's thread may use this class, except for
/// <see cref="LastAckedFrameSentAt"/>.
/// </summary>
internal sealed class Peer(IPeerSender sender, long maxBytesInFlight, TimeProvider time)
{
    private const int MaxOldSessions = 8;

    /// <summary>Limits how many unacknowledged frames are tracked, because the queue would grow forever while the peer is down.</summary>
    private const int MaxTrackedUnackedFrames = 4096;

    /// <summary>A random, non-zero session id, by which the peer detects that this node has restarted.</summary>
    private readonly ulong _localSession = BitConverter.ToUInt64(RandomNumberGenerator.GetBytes(sizeof(ulong))) | 1;

    // The peer syncs all that has arrived at once, and meanwhile neither answers heartbeats nor serves its own tables.
    private readonly LatencyWindow _window = new(time, slack: TimeSpan.FromMilliseconds(100), maxBytesInFlight);

    private readonly Queue<SentFrame> _unackedFrames = new();
    private readonly List<OldSession> _oldRemoteSessions = [];
    private readonly HashSet<LoopGroup> _throttledGroups = [];
    private readonly Queue<LoopGroup> _resumeOrder = new();
    private readonly FrameBuffer _outgoingFrame = new();
    private long _sentSequence;
    private ulong _remoteSession;
    private long _receivedSequence;
    private bool _hasMissedFrames;
    private long _ackedFrameSentAt;
    private long _publishedAckedFrameSentAt;
    private long _unackedBytes;

    /// <summary>Bytes of the frames evicted from a full <c>_unackedFrames</c>. They still count towards <c>_unackedBytes</c>.</summary>
    private long _evictedUnackedBytes;

    public int NodeId => sender.Node;

    public bool IsConnected => sender.IsConnected;

    /// <summary>The timestamp of the last frame received from the peer, or 0 if there was none.</summary>
    public long LastReceivedAt { get; private set; }

    public bool IsAckDue { get; private set; }

    public bool ShouldRequestAck { get; set; }

    /// <summary>The send timestamp of the latest frame that the peer has acknowledged, or 0 if none. May be read from any thread.</summary>
    public long LastAckedFrameSentAt => Volatile.Read(ref _publishedAckedFrameSentAt);

    /// <summary>Call this only after processing the messages that arrived in the same frame as the acknowledgement.</summary>
    public void PublishLastAckTime() => Volatile.Write(ref _publishedAckedFrameSentAt, _ackedFrameSentAt);

    public long AckRequestedAt { get; private set; }

    /// <summary>
    /// The peer's liveness at the last tick. <c>IsAlive</c> means that it recently sent us a frame, and <c>HasAcked</c> means that it
    /// acknowledged one of our recent frames.
    /// </summary>
    public (bool IsAlive, bool HasAcked) Liveness { get; set; }

    /// <summary>How many more bytes of large entries the peer may get now. Zero or less if they must wait.</summary>
    public long WindowRoomBytes => _window.LimitBytes - BytesInFlight;

    /// <summary>Whether even small entries must wait.</summary>
    public bool IsFull => BytesInFlight >= maxBytesInFlight;

    private long BytesInFlight => _unackedBytes + _outgoingFrame.WrittenCount;

    /// <returns>False if the frame must be ignored because a newer one has already been received.</returns>
    public bool TryAccept(in FrameHeader header, long now, out bool hasLostFrames)
    {
        hasLostFrames = false;
        if (IsOutdated(header))
            return false;
        bool isGap = header.SenderBootId != _remoteSession || header.Sequence != _receivedSequence + 1;
        if (header.SenderBootId != _remoteSession)
            BeginSession(header.SenderBootId);
        _receivedSequence = header.Sequence;
        _hasMissedFrames |= isGap;
        hasLostFrames = isGap || (header.Flags & FrameFlags.GapDetected) != 0;
        LastReceivedAt = now;
        IsAckDue |= isGap || (header.Flags & FrameFlags.AckRequested) != 0;
        if (header.AckedSession == _localSession)
        {
            while (_unackedFrames.TryPeek(out SentFrame oldest) && oldest.Sequence <= header.AckedSequence)
            {
                _ackedFrameSentAt = oldest.SentAt;
                _window.RecordArrival(oldest.Bytes, oldest.BytesInFlight, oldest.SentAt, now);
                _unackedBytes -= _unackedFrames.Dequeue().Bytes + _evictedUnackedBytes;
                _evictedUnackedBytes = 0;
            }
        }

        return true;
    }

    public void Add(long group, Message message, ReadOnlySpan<ReadOnlyMemory<byte>> contents, bool needsReply = true) =>
        Frame.WriteMessage(GetFrameBuffer(), group, message, contents, needsReply);

    public void AddStartNotice(long group) => Frame.WriteStartNotice(GetFrameBuffer(), group);

    public int OutgoingFrameBytes => _outgoingFrame.WrittenCount;

    /// <summary>Makes a group wait for room in the window. The waiting groups take turns.</summary>
    public void Throttle(LoopGroup group)
    {
        if (_throttledGroups.Add(group))
            _resumeOrder.Enqueue(group);
    }

    /// <summary>Returns the group that has waited longest, or null if none waits or the window is full.</summary>
    public LoopGroup? TakeResumableGroup()
    {
        if (WindowRoomBytes <= 0 || !_resumeOrder.TryDequeue(out LoopGroup? group))
            return null;
        _throttledGroups.Remove(group);
        return group;
    }

    /// <summary>
    /// Sends the buffered messages as one frame. If there are none, sends an empty frame only if this node owes the peer a reply or wants
    /// one from it.
    /// </summary>
    public void Flush(long now)
    {
        if (_outgoingFrame.WrittenCount == 0 && !IsAckDue && !ShouldRequestAck)
            return;
        FrameFlags flags = (ShouldRequestAck ? FrameFlags.AckRequested : 0) | (_hasMissedFrames ? FrameFlags.GapDetected : 0);
        Memory<byte> bytes = GetFrameBuffer().TakeFrame(out IDisposable? owner);
        Frame.WriteHeader(bytes.Span, new FrameHeader(flags, _localSession, ++_sentSequence, _remoteSession, _receivedSequence));
        // If the peer is disconnected, the frame will be dropped, so do not count its bytes as in flight. The peer will notice the gap in
        // the sequence numbers.
        int length = sender.IsConnected ? bytes.Length : 0;
        _unackedBytes += length;
        _unackedFrames.Enqueue(new SentFrame(_sentSequence, now, length, _unackedBytes));
        if (_unackedFrames.Count > MaxTrackedUnackedFrames)
            _evictedUnackedBytes += _unackedFrames.Dequeue().Bytes;
        if (ShouldRequestAck)
            AckRequestedAt = now;
        (IsAckDue, ShouldRequestAck, _hasMissedFrames) = (false, false, false);
        sender.Send(bytes, owner);
    }

    private FrameBuffer GetFrameBuffer()
    {
        if (_outgoingFrame.WrittenCount == 0)
        {
            _outgoingFrame.GetSpan(FrameHeader.EncodedBytes);
            _outgoingFrame.Advance(FrameHeader.EncodedBytes);
        }

        return _outgoingFrame;
    }

    private bool IsOutdated(in FrameHeader header)
    {
        if (header.SenderBootId == _remoteSession)
            return header.Sequence <= _receivedSequence;
        long ackedSequence = header.AckedSession == _localSession ? header.AckedSequence : 0;
        foreach (OldSession old in _oldRemoteSessions)
        {
            // A session that acknowledges a frame from after its replacement is still running. What replaced it was a late frame.
            if (old.Id == header.SenderBootId && ackedSequence <= old.LastSentSequence)
                return true;
        }

        return false;
    }

    private void BeginSession(ulong session)
    {
        _oldRemoteSessions.Add(new OldSession(_remoteSession, _sentSequence));
        if (_oldRemoteSessions.Count > MaxOldSessions)
            _oldRemoteSessions.RemoveAt(0);
        _remoteSession = session;
        // Session ids have no order, so this can be a late frame from before the peer's restart. Its replies must not be combined with an
        // acknowledgement from after the restart (tla/ReadIndex.tla, LinkAfter).
        _ackedFrameSentAt = 0;
        PublishLastAckTime();
    }

    /// <param name="LastSentSequence">The last frame that this node had sent when another session replaced this one.</param>
    private readonly record struct OldSession(ulong Id, long LastSentSequence);

    /// <param name="BytesInFlight">The unacknowledged bytes when the frame was sent, including its own.</param>
    private readonly record struct SentFrame(long Sequence, long SentAt, int Bytes, long BytesInFlight);
}
