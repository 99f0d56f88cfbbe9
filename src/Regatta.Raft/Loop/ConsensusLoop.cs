using System.Runtime.InteropServices;
using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>
/// The event loop that drives the <see cref="RaftCore"/>s of all Raft groups on a node. The groups share one disk sync, one set of
/// heartbeats, and one frame (a batch of messages) to each peer.
/// </summary>
/// <remarks>
/// <para>
/// A single thread runs the loop. It calls <see cref="Step"/>, writes and syncs the queued log records, and then calls
/// <see cref="Synced"/>. All other public members are thread-safe.
/// </para>
/// <para>
/// Linearizable reads (ReadIndex) and the leader's quorum check rely on frame acknowledgements alone. A peer acknowledges a frame only
/// after processing it. If the peer stops following a leader, it tells that leader before acknowledging any later frame. So one
/// acknowledgement proves, for all groups at once, that the peer still followed this leader when the frame was sent.
/// </para>
/// </remarks>
public sealed partial class ConsensusLoop
{
    internal const int MaxFrameBytes = 1 << 20;

    private readonly Lock _gate = new();
    private readonly int _node;
    private readonly ConsensusLoopOptions _options;
    private readonly TimeProvider _time;
    private readonly Action _wake;
    private readonly IConsensusTrace? _trace;
    private readonly TaskCompletionSource _ended = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly Dictionary<long, LoopGroup> _groups = [];
    private readonly List<Message> _messages = [];
    private readonly List<ReadOnlyMemory<byte>> _contents = [];
    private readonly List<LoopGroup> _confirming = [];

    /// <summary>The other nodes. Only the loop's thread sets this field, and it replaces the array instead of modifying it.</summary>
    private volatile Peer[] _peers;

    private List<Input> _inputs = [];
    private List<Input> _taken = [];
    private List<LoopGroup> _active = [];
    private List<LoopGroup> _settling = [];
    private List<LoopGroup> _writing = [];
    private List<LoopGroup> _written = [];
    private long _nextTick;

    /// <summary>The timestamp at which followers that need a snapshot are next reminded to fetch one.</summary>
    private long _nextOffer;

    /// <param name="wake">Called when there is work for <see cref="Step"/>.</param>
    public ConsensusLoop(int node, IEnumerable<IPeerSender> peers, ConsensusLoopOptions options, TimeProvider time, Action wake,
        IConsensusTrace? trace = null)
    {
        ArgumentNullException.ThrowIfNull(peers);
        _node = node;
        (_options, _time, _wake, _trace) = (options, time, wake, trace);
        _peers = [.. peers.Select(static peer => new Peer(peer))];
    }

    /// <summary>The time until <see cref="Step"/> must run to serve timers, even if no input arrives.</summary>
    public TimeSpan UntilTick =>
        _time.GetElapsedTime(_time.GetTimestamp(), _nextTick) is var left && left > TimeSpan.Zero ? left : TimeSpan.Zero;

    public CoreOptions CoreOptions => _options.Core;

    /// <summary>Starts a group on this node.</summary>
    public LoopGroup Add(long id, RaftCore core, IReplica replica)
    {
        LoopGroup group = new(this, id, core, replica);
        Add(new Input(null, default, group, () => Begin(group)));
        return group;
    }

    /// <summary>Replaces the set of nodes that the loop exchanges messages with.</summary>
    public void SetPeers(IEnumerable<IPeerSender> peers)
    {
        IPeerSender[] next = [.. peers];
        Add(new Input(null, null, null, () => ReplacePeers(next)));
    }

    /// <summary>Queues a frame (a batch of Raft messages) received from another node. Frames must be passed in arrival order.</summary>
    /// <param name="frame">The encoded frame. The caller can reuse the buffer after the call.</param>
    /// <exception cref="InvalidDataException">
    /// The frame is malformed and was dropped. The next frame reveals the loss, which triggers a resend.
    /// </exception>
    public void Receive(int from, ReadOnlyMemory<byte> frame)
    {
        // Drop frames from an unknown node: either we have not learned of it yet, or it was removed. This is safe because senders detect
        // lost frames.
        if (PeerOf(from) is not { } peer)
            return;
        Add(new Input(peer, Frame.Read(from, _node, frame, _options.ToRecord), null, null));
    }

    /// <summary>
    /// Processes all queued input and due timers. Queues log writes, and sends the messages that need not wait for a sync.
    /// </summary>
    public void Step()
    {
        lock (_gate)
            (_inputs, _taken) = (_taken, _inputs);
        long now = _time.GetTimestamp();
        foreach (ref readonly Input input in CollectionsMarshal.AsSpan(_taken))
            Process(input, now);
        _taken.Clear();
        bool isDue = now >= _nextTick;
        if (isDue)
            Tick(now);
        Settle();
        // Schedule the next timer tick. A tick that has not run yet may only move earlier, or a steady stream of input could postpone it
        // forever.
        _nextTick = isDue ? NextTick(now) : Math.Min(_nextTick, NextTick(now));
    }

    /// <summary>Tells the loop that all log writes queued before the last sync began are now on disk.</summary>
    public void Synced()
    {
        (_writing, _written) = (_written, _writing);
        foreach (LoopGroup group in _written)
        {
            (group.IsWriting, group.IsHeld) = (false, false);
            group.Core.Persisted(group.Extent);
            Activate(group);
        }

        _written.Clear();
        Settle();
    }

    /// <summary>
    /// Marks the loop as permanently stopped. Callers that are still waiting for the loop to run a queued action stop waiting.
    /// </summary>
    public void End() => _ended.TrySetResult();

    internal void RequestTurn(LoopGroup group) => Add(new Input(null, null, group, null));

    internal void Post(LoopGroup group, Action action) => Add(new Input(null, null, group, action));

    internal Task RunAsync(LoopGroup group, Action action)
    {
        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Post(group, () =>
        {
            try
            {
                action();
                done.SetResult();
            }
            catch (Exception e)
            {
                done.SetException(e);
            }
        });
        return Task.WhenAny(done.Task, _ended.Task).Unwrap();
    }

    internal Task RemoveAsync(LoopGroup group) => RunAsync(group, () =>
    {
        if (IsRunning(group))
        {
            // Step down before removing the group. Otherwise the followers would never notice that their leader is gone: heartbeats are
            // sent per node, not per group, so they would keep arriving.
            group.Core.StepDown();
            Settle(group);
            _groups.Remove(group.Id);
        }

        FailConfirmations(group);
    });

    internal Task<bool> ConfirmAsync(LoopGroup group)
    {
        TaskCompletionSource<bool> confirmed = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Post(group, () =>
        {
            if (!group.View.IsReady || !IsRunning(group))
            {
                confirmed.SetResult(false);
                return;
            }

            if (group.Confirmations.Count == 0)
                _confirming.Add(group);
            group.Confirmations.Add((confirmed, _time.GetTimestamp()));
            foreach (Peer peer in _peers)
                peer.Asks = true;
        });
        return confirmed.Task;
    }

    /// <summary>Returns the latest time at which a majority is known to have followed this leader.</summary>
    /// <returns>A timestamp, or 0 if no majority has answered.</returns>
    internal long ContactOf(GroupView view)
    {
        Span<long> contacts = stackalloc long[NodeSet.MaxNodeId];
        int count = 0;
        foreach (int voter in view.Voters)
            contacts[count++] =
                voter == _node ? long.MaxValue : view.Following.Contains(voter) && PeerOf(voter) is { } peer ? peer.Contact : 0;
        contacts = contacts[..count];
        contacts.Sort();
        long contact = count == 0 ? 0 : contacts[(count - 1) / 2];
        return contact == long.MaxValue ? _time.GetTimestamp() : contact;
    }

    private void Add(in Input input)
    {
        bool isFirst;
        lock (_gate)
        {
            isFirst = _inputs.Count == 0;
            _inputs.Add(input);
        }

        if (isFirst)
            _wake();
    }

    private void Process(in Input input, long now)
    {
        if (input.Frame is { } frame)
        {
            Receive(input.Peer!, frame, now);
            return;
        }

        if (input.Action is { } action)
            action();
        else
            input.Group!.WantsTurn = true;
        if (input.Group is { } group)
            Activate(group);
    }

    private void ReplacePeers(IPeerSender[] next)
    {
        Peer[] former = _peers;
        _peers = [.. next.Select(sender => Array.Find(former, peer => peer.Node == sender.Node) ?? new Peer(sender))];
        _timed.UnionWith(_groups.Values);
        foreach (Peer peer in _peers.Except(former))
        {
            foreach (LoopGroup group in _groups.Values)
            {
                peer.AddStart(group.Id);
                Reconnect(group, peer);
            }
        }
    }

    private void Begin(LoopGroup group)
    {
        _groups[group.Id] = group;
        foreach (Peer peer in _peers)
            peer.AddStart(group.Id);
        if (group.Core.Membership.Voters == NodeSet.Of(_node))
            group.Core.Campaign();
    }

    private void Receive(Peer peer, Frame frame, long now)
    {
        if (!peer.TryAccept(frame.Header, now, out bool areLost))
            return;
        if (peer.OwesAnswer)
            JoinHeartbeat(now);
        if (areLost)
        {
            foreach (LoopGroup group in _groups.Values)
                Reconnect(group, peer);
        }

        foreach (FrameItem item in frame.Items)
        {
            if (!_groups.TryGetValue(item.Group, out LoopGroup? group))
                continue;
            if (item.Message is { } message)
                Receive(group, message, item, now);
            else
                Meet(group, peer, now);
            Activate(group);
        }
    }

    /// <summary>
    /// Handles a peer's notice that it has started its replica of the group. If the group has no leader, schedules the next election
    /// sooner, because the peer might complete a quorum.
    /// </summary>
    private void Meet(LoopGroup group, Peer peer, long now)
    {
        Reconnect(group, peer);
        if (group.Core.Leader == 0 && group.CampaignAt != 0)
            group.CampaignAt = Math.Min(group.CampaignAt, After(now, Delay(group)));
    }

    private void Reconnect(LoopGroup group, Peer peer)
    {
        group.Core.Reconnect(peer.Node);
        Activate(group);
    }

    private void Receive(LoopGroup group, Message message, in FrameItem item, long now)
    {
        RaftCore core = group.Core;
        if (TermBound.Of(message.Term, core.Term) is var bound && bound < message.Term)
        {
            core.Receive(new Message(MessageKind.NewTerm, message.From, _node, bound));
            return;
        }

        if (message is { Kind: MessageKind.AppendReply, IsGranted: true } && core.Role == Role.Leader && message.Term == core.Term)
            _trace?.Counted(group.Id, core.Term, message.From, message.Index);
        if (message.Kind == MessageKind.Append && message.Term >= core.Term && TryPause(group, message, item.Records))
            message = message with { Entries = [] };
        bool isLeaders = message.Kind is MessageKind.Append or MessageKind.Snapshot;
        group.OwesReply |= isLeaders && item.NeedsReply;
        (HardState before, bool led) = (core.HardState, core.Role == Role.Leader);
        Received received = core.Receive(message, accepts: !isLeaders || !group.Replica.RefusesLeader(message.From, message.Term));
        // Restart the election timer if this node has just voted, even for itself, to give that election time to finish (Raft dissertation,
        // figure 3.1). Also start it if this node has just lost its leadership, because leaders run no election timer.
        if (!isLeaders && core.HardState != before && (core.HardState.Vote != 0 || led))
            AwaitElection(group, now);
        WriteHardState(group);
        if (isLeaders && message.Term == core.Term)
            group.Received =
                (core.Term, Math.Max(message.Index + item.Records.Length, group.Received.Term == core.Term ? group.Received.Index : 0));
        if (received.IsContradiction)
            group.Replica.OnContradiction(message.From, message.Term);
        else if (received.AppendFrom > 0)
            group.Replica.Write(received.AppendFrom, item.Records.AsSpan((int)(received.AppendFrom - message.Index - 1)));
        else if (received.SnapshotIndex > 0)
            group.Replica.NeedSnapshot(message.From, received.SnapshotIndex);
    }

    private void Activate(LoopGroup group)
    {
        if (group.IsActive)
            return;
        group.IsActive = true;
        _active.Add(group);
    }

    private bool IsRunning(LoopGroup group) => _groups.TryGetValue(group.Id, out LoopGroup? running) && running == group;

    private Peer? PeerOf(int node)
    {
        foreach (Peer peer in _peers)
        {
            if (peer.Node == node)
                return peer;
        }

        return null;
    }

    /// <summary>
    /// An event queued for the loop's thread: a received frame, an action to run (perhaps for a group), or a group's request to propose its
    /// waiting writes.
    /// </summary>
    private readonly record struct Input(Peer? Peer, Frame? Frame, LoopGroup? Group, Action? Action);
}
