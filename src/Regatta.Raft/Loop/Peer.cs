using System.Security.Cryptography;
using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>
/// The consensus loop's state for one other node: the outgoing frame (a batch of messages), unacknowledged frames, and liveness. Frames
/// also serve as heartbeats, so one exchange of frames covers all Raft groups. Only the loop's thread may use this class, except for
/// <see cref="Contact"/>.
/// </summary>
internal sealed class Peer(IPeerSender sender)
{
    private const int SessionsKept = 8;

    /// <summary>Limits how many unacknowledged frames are tracked, because the queue would grow forever while the peer is down.</summary>
    private const int MaxUnanswered = 4096;

    /// <summary>A random, non-zero session id, by which the peer detects that this node has restarted.</summary>
    private readonly ulong _own = BitConverter.ToUInt64(RandomNumberGenerator.GetBytes(sizeof(ulong))) | 1;

    private readonly Queue<(long Number, long At, int Bytes)> _unanswered = new();
    private readonly Queue<ulong> _formerSessions = new();
    private readonly HashSet<LoopGroup> _starved = [];
    private readonly FrameBuffer _frame = new();
    private long _sent;
    private ulong _session;
    private long _received;
    private bool _misses;
    private long _answeredAt;
    private long _contact;
    private long _unansweredBytes;

    /// <summary>
    /// The total size of the unacknowledged frames that were evicted from <c>_unanswered</c> because it was full. These bytes still count
    /// towards <see cref="_unansweredBytes"/>.
    /// </summary>
    private long _forgottenBytes;

    public int Node => sender.Node;

    public bool IsConnected => sender.IsConnected;

    /// <summary>The timestamp of the last frame received from the peer, or 0 if there was none.</summary>
    public long HeardAt { get; private set; }

    /// <summary>Whether this node must send the peer a frame in reply, even an empty one.</summary>
    public bool OwesAnswer { get; private set; }

    /// <summary>Whether the next outgoing frame asks the peer for an immediate reply.</summary>
    public bool Asks { get; set; }

    /// <summary>The send timestamp of the latest frame that the peer has acknowledged, or 0 if none. May be read from any thread.</summary>
    public long Contact => Volatile.Read(ref _contact);

    /// <summary>
    /// Updates <see cref="Contact"/>, so that other threads see the peer's latest acknowledgement. Call this only after processing the
    /// messages that arrived in the same frame as the acknowledgement.
    /// </summary>
    public void PublishContact() => Volatile.Write(ref _contact, _answeredAt);

    /// <summary>The timestamp at which this node last sent the peer a frame that asked for a reply.</summary>
    public long AskedAt { get; private set; }

    /// <summary>
    /// The peer's liveness at the last tick. <c>IsHeard</c> means that it recently sent us a frame, and <c>HasAnswered</c> means that it
    /// acknowledged one of our recent frames.
    /// </summary>
    public (bool IsHeard, bool HasAnswered) Liveness { get; set; }

    /// <summary>Whether some group is holding back entries until this peer catches up. See <see cref="Starves"/>.</summary>
    public bool HasStarved => _starved.Count > 0;

    /// <summary>Processes the sequence number and acknowledgement in the header of a received frame.</summary>
    /// <param name="areLost">Set to true if frames to or from the peer were lost.</param>
    /// <returns>False if the frame must be ignored because a newer one has already been received.</returns>
    public bool TryAccept(in FrameHeader header, long now, out bool areLost)
    {
        areLost = false;
        if (header.Session == _session ? header.Number <= _received : _formerSessions.Contains(header.Session))
            return false;
        bool isGap = header.Session != _session || header.Number != _received + 1;
        if (header.Session != _session)
            BeginSession(header.Session);
        _received = header.Number;
        _misses |= isGap;
        areLost = isGap || (header.Flags & FrameFlags.Misses) != 0;
        HeardAt = now;
        OwesAnswer |= isGap || (header.Flags & FrameFlags.Asks) != 0;
        if (header.AnsweredSession == _own)
        {
            while (_unanswered.TryPeek(out (long Number, long At, int Bytes) oldest) && oldest.Number <= header.Answered)
            {
                _answeredAt = oldest.At;
                _unansweredBytes -= _unanswered.Dequeue().Bytes + _forgottenBytes;
                _forgottenBytes = 0;
            }
        }

        return true;
    }

    public void Add(long group, Message message, ReadOnlySpan<ReadOnlyMemory<byte>> contents, bool needsReply = true) =>
        Frame.WriteMessage(Body(), group, message, contents, needsReply);

    public void AddStart(long group) => Frame.WriteStart(Body(), group);

    public int FrameBytes => _frame.WrittenCount;

    /// <summary>
    /// Returns true if the group must stop sending entries to this peer, because more than <c>maxBytes</c> bytes are unacknowledged. The
    /// group is then added to a waiting list, so that it can be resumed later.
    /// </summary>
    public bool Starves(LoopGroup group, long maxBytes)
    {
        if (_unansweredBytes + _frame.WrittenCount <= maxBytes)
            return false;
        _starved.Add(group);
        return true;
    }

    /// <summary>
    /// Returns the groups that are waiting to send entries to this peer, and clears the waiting list. Returns no groups until the
    /// unacknowledged bytes have fallen to half of <c>maxBytes</c>.
    /// </summary>
    public LoopGroup[] TakeStarved(long maxBytes)
    {
        if (_starved.Count == 0 || _unansweredBytes > maxBytes / 2)
            return [];
        LoopGroup[] groups = [.. _starved];
        _starved.Clear();
        return groups;
    }

    /// <summary>
    /// Sends the buffered messages as one frame. If there are none, sends an empty frame only if this node owes the peer a reply or wants
    /// one from it.
    /// </summary>
    public void Flush(long now)
    {
        if (_frame.WrittenCount == 0 && !OwesAnswer && !Asks)
            return;
        FrameFlags flags = (Asks ? FrameFlags.Asks : 0) | (_misses ? FrameFlags.Misses : 0);
        Memory<byte> bytes = Body().Take();
        Frame.WriteHeader(bytes.Span, new FrameHeader(flags, _own, ++_sent, _session, _received));
        // If the peer is disconnected, the frame will be dropped, so do not count its bytes as in flight. The peer will notice the gap in
        // the sequence numbers.
        int length = sender.IsConnected ? bytes.Length : 0;
        _unanswered.Enqueue((_sent, now, length));
        _unansweredBytes += length;
        if (_unanswered.Count > MaxUnanswered)
            _forgottenBytes += _unanswered.Dequeue().Bytes;
        if (Asks)
            AskedAt = now;
        (OwesAnswer, Asks, _misses) = (false, false, false);
        sender.Send(bytes);
    }

    /// <summary>Returns the outgoing frame's buffer, reserving space for the header if the frame is new.</summary>
    private FrameBuffer Body()
    {
        if (_frame.WrittenCount == 0)
        {
            _frame.GetSpan(FrameHeader.Bytes);
            _frame.Advance(FrameHeader.Bytes);
        }

        return _frame;
    }

    private void BeginSession(ulong next)
    {
        _formerSessions.Enqueue(_session);
        if (_formerSessions.Count > SessionsKept)
            _formerSessions.Dequeue();
        _session = next;
    }
}
