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
/// <see cref="OnSynced"/>. All other public members are thread-safe.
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
    private readonly int _nodeId;
    private readonly ConsensusLoopOptions _options;
    private readonly TimeProvider _time;
    private readonly Action _wakeLoopThread;
    private readonly IConsensusTrace? _trace;
    private readonly TaskCompletionSource _stopped = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly Dictionary<long, LoopGroup> _groups = [];
    private readonly List<Message> _outgoingMessages = [];
    private readonly List<ReadOnlyMemory<byte>> _entryBuffer = [];
    private readonly List<LoopGroup> _groupsConfirmingLeadership = [];

    /// <summary>The other nodes. Only the loop's thread sets this field, and it replaces the array instead of modifying it.</summary>
    private volatile Peer[] _peers;

    private List<LoopEvent> _queuedInputs = [];
    private List<LoopEvent> _inputsBeingProcessed = [];
    private List<LoopGroup> _groupsWithOutput = [];
    private List<LoopGroup> _groupsBeingProcessed = [];
    private List<LoopGroup> _unsyncedGroups = [];
    private List<LoopGroup> _syncedGroups = [];
    private long _nextTickAt;

    private long _nextSnapshotOfferAt;

    /// <param name="wake">Called when there is work for <see cref="Step"/>.</param>
    public ConsensusLoop(int node, IEnumerable<IPeerSender> peers, ConsensusLoopOptions options, TimeProvider time, Action wake,
        IConsensusTrace? trace = null)
    {
        ArgumentNullException.ThrowIfNull(peers);
        _nodeId = node;
        (_options, _time, _wakeLoopThread, _trace) = (options, time, wake, trace);
        _peers = [.. peers.Select(NewPeer)];
    }

    /// <summary>The time until <see cref="Step"/> must run to serve timers, even if no input arrives.</summary>
    public TimeSpan TimeUntilTick
    {
        get
        {
            TimeSpan left = _time.GetElapsedTime(_time.GetTimestamp(), _nextTickAt);
            return left > TimeSpan.Zero ? left : TimeSpan.Zero;
        }
    }

    public FlowControlOptions FlowControl => _options.FlowControl;

    public LoopGroup Add(long id, RaftCore core, IReplica replica)
    {
        LoopGroup group = new(this, id, core, replica);
        Enqueue(new LoopEvent(null, default, group, () => StartGroup(group)));
        return group;
    }

    public void SetPeers(IEnumerable<IPeerSender> peers)
    {
        IPeerSender[] senders = [.. peers];
        Enqueue(new LoopEvent(null, null, null, () => ReplacePeers(senders)));
    }

    /// <summary>Frames must be passed in arrival order.</summary>
    /// <param name="frame">The encoded frame. The caller can reuse the buffer after the call.</param>
    /// <exception cref="InvalidDataException">
    /// The frame is malformed and was dropped. The next frame reveals the loss, which triggers a resend.
    /// </exception>
    public void Receive(int from, ReadOnlyMemory<byte> frame)
    {
        // Drop frames from an unknown node: either we have not learned of it yet, or it was removed. This is safe because senders detect
        // lost frames.
        if (FindPeer(from) is not { } peer)
            return;
        Enqueue(new LoopEvent(peer, Frame.Read(from, _nodeId, frame, _options.ToLogRecord), null, null));
    }

    /// <summary>
    /// Processes all queued input and due timers. Queues log writes, and sends the messages that need not wait for a sync.
    /// </summary>
    public void Step()
    {
        lock (_gate)
            (_queuedInputs, _inputsBeingProcessed) = (_inputsBeingProcessed, _queuedInputs);
        long now = _time.GetTimestamp();
        foreach (ref readonly LoopEvent input in CollectionsMarshal.AsSpan(_inputsBeingProcessed))
            Process(input, now);
        _inputsBeingProcessed.Clear();
        bool isDue = now >= _nextTickAt;
        if (isDue)
            Tick(now);
        ProcessReady();
        // Schedule the next timer tick. A tick that has not run yet may only move earlier, or a steady stream of input could postpone it
        // forever.
        _nextTickAt = isDue ? GetNextTickAt(now) : Math.Min(_nextTickAt, GetNextTickAt(now));
    }

    /// <summary>Tells the loop that all log writes queued before the last sync began are now on disk.</summary>
    public void OnSynced()
    {
        (_unsyncedGroups, _syncedGroups) = (_syncedGroups, _unsyncedGroups);
        foreach (LoopGroup group in _syncedGroups)
        {
            (group.HasUnsyncedWrites, group.IsHardStateUnsynced) = (false, false);
            group.Core.OnPersisted(group.LogEndAwaitingSync);
            MarkHasOutput(group);
        }

        _syncedGroups.Clear();
        ProcessReady();
    }

    /// <summary>Callers that are still waiting for the loop to run a queued action stop waiting.</summary>
    public void MarkStopped() => _stopped.TrySetResult();

    internal void SchedulePropose(LoopGroup group) => Enqueue(new LoopEvent(null, null, group, null));

    internal void Post(LoopGroup group, Action action) => Enqueue(new LoopEvent(null, null, group, action));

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
        return Task.WhenAny(done.Task, _stopped.Task).Unwrap();
    }

    internal Task RemoveAsync(LoopGroup group) => RunAsync(group, () =>
    {
        if (IsRunning(group))
        {
            // Step down before removing the group. Otherwise the followers would never notice that their leader is gone: heartbeats are
            // sent per node, not per group, so they would keep arriving.
            group.Core.StepDown();
            ProcessReady(group);
            _groups.Remove(group.Id);
        }

        FailLeadershipChecks(group);
    });

    internal Task<bool> ConfirmLeadershipAsync(LoopGroup group)
    {
        TaskCompletionSource<bool> completion = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Post(group, () =>
        {
            if (!group.View.IsReadyLeader || !IsRunning(group))
            {
                completion.SetResult(false);
                return;
            }

            if (group.PendingLeadershipChecks.Count == 0)
                _groupsConfirmingLeadership.Add(group);
            group.PendingLeadershipChecks.Add((completion, _time.GetTimestamp()));
            foreach (Peer peer in _peers)
                peer.ShouldRequestAck = true;
        });
        return completion.Task;
    }

    /// <summary>Returns the latest time at which a majority is known to have followed this leader.</summary>
    /// <returns>A timestamp, or 0 if no majority has answered.</returns>
    internal long GetQuorumContactAt(LeadershipView view)
    {
        Span<long> contacts = stackalloc long[NodeSet.MaxNodeId];
        int count = 0;
        foreach (int voter in view.Voters)
            contacts[count++] = GetContactAt(view, voter);
        contacts = contacts[..count];
        contacts.Sort();
        long contact = count == 0 ? 0 : contacts[(count - 1) / 2];
        return contact == long.MaxValue ? _time.GetTimestamp() : contact;
    }

    private long GetContactAt(LeadershipView view, int voter)
    {
        if (voter == _nodeId)
            return long.MaxValue;
        if (!view.Followers.Contains(voter))
            return 0;
        return FindPeer(voter)?.LastAckedFrameSentAt ?? 0;
    }

    private void Enqueue(in LoopEvent input)
    {
        bool isFirst;
        lock (_gate)
        {
            isFirst = _queuedInputs.Count == 0;
            _queuedInputs.Add(input);
        }

        if (isFirst)
            _wakeLoopThread();
    }

    private void Process(in LoopEvent input, long now)
    {
        if (input.Frame is { } frame)
        {
            Receive(input.Peer!, frame, now);
            return;
        }

        if (input.Action is { } action)
            action();
        else
            input.Group!.HasQueuedProposals = true;
        if (input.Group is { } group)
            MarkHasOutput(group);
    }

    private Peer NewPeer(IPeerSender sender) => new(sender, _options.MaxBytesInFlight, _time);

    private void ReplacePeers(IPeerSender[] senders)
    {
        Peer[] oldPeers = _peers;
        _peers = [.. senders.Select(sender => Array.Find(oldPeers, peer => peer.NodeId == sender.Node) ?? NewPeer(sender))];
        _groupsNeedingTimeoutCheck.UnionWith(_groups.Values);
        foreach (Peer peer in _peers.Except(oldPeers))
        {
            foreach (LoopGroup group in _groups.Values)
            {
                group.Core.ResumeReplication(peer.NodeId);
                peer.AddStartNotice(group.Id);
                OnMessagesLost(group, peer);
            }
        }
    }

    private void StartGroup(LoopGroup group)
    {
        _groups[group.Id] = group;
        foreach (Peer peer in _peers)
            peer.AddStartNotice(group.Id);
        if (group.Core.Membership.Voters == NodeSet.Of(_nodeId))
            group.Core.Campaign();
    }

    private void Receive(Peer peer, Frame frame, long now)
    {
        if (!peer.TryAccept(frame.Header, now, out bool hasLostFrames))
            return;
        if (peer.IsAckDue)
            AlignHeartbeats(now);
        if (hasLostFrames)
        {
            foreach (LoopGroup group in _groups.Values)
                OnMessagesLost(group, peer);
        }

        foreach (FrameItem item in frame.Items)
        {
            if (!_groups.TryGetValue(item.Group, out LoopGroup? group))
                continue;
            if (item.Message is { } message)
                Receive(group, message, item, now);
            else
                OnPeerReplicaStarted(group, peer, now);
            MarkHasOutput(group);
        }
    }

    /// <summary>If the group has no leader, schedules the next election sooner, because the peer might complete a quorum.</summary>
    private void OnPeerReplicaStarted(LoopGroup group, Peer peer, long now)
    {
        OnMessagesLost(group, peer);
        if (group.Core.LeaderId == 0 && group.CampaignAt != 0)
            group.CampaignAt = Math.Min(group.CampaignAt, AddTime(now, GetCampaignDelay(group)));
    }

    private void OnMessagesLost(LoopGroup group, Peer peer)
    {
        group.Core.OnMessagesLost(peer.NodeId);
        MarkHasOutput(group);
    }

    private void Receive(LoopGroup group, Message message, in FrameItem item, long now)
    {
        RaftCore core = group.Core;
        long clampedTerm = TermBound.Clamp(message.Term, core.Term);
        if (clampedTerm < message.Term)
        {
            core.Receive(new Message(MessageKind.NewTerm, message.From, _nodeId, clampedTerm));
            return;
        }

        if (message is { Kind: MessageKind.AppendReply, IsGrantedOrAccepted: true } && core.Role == Role.Leader
            && message.Term == core.Term)
            _trace?.RecordAckReceived(group.Id, core.Term, message.From, message.Index);
        if (message.Kind == MessageKind.Append && message.Term >= core.Term && PauseIfDiskFull(group, message, item.Records))
            message = message with { Entries = [] };
        bool isFromLeader = message.Kind is MessageKind.Append or MessageKind.Snapshot;
        group.IsReplyDue |= isFromLeader && item.NeedsReply;
        (HardState oldState, bool wasLeader) = (core.HardState, core.Role == Role.Leader);
        ReceiveResult result =
            core.Receive(message, acceptsLeader: !isFromLeader || !group.Replica.RefusesLeader(message.From, message.Term));
        // Restart the election timer if this node has just voted, even for itself, to give that election time to finish (Raft dissertation,
        // figure 3.1). Also start it if this node has just lost its leadership, because leaders run no election timer.
        if (!isFromLeader && core.HardState != oldState && (core.HardState.Vote != 0 || wasLeader))
            ResetElectionTimer(group, now);
        WriteHardState(group);
        if (isFromLeader && message.Term == core.Term)
            group.LastReceivedFromLeader =
                (core.Term, Math.Max(message.Index + item.Records.Length, group.LastReceivedFromLeader.Term == core.Term
                    ? group.LastReceivedFromLeader.Index
                    : 0));
        if (result.HasDiverged)
            group.Replica.OnDivergence(message.From, message.Term);
        else if (result.AppendFrom > 0)
            group.Replica.QueueLogWrite(result.AppendFrom, item.Records.AsSpan((int)(result.AppendFrom - message.Index - 1)));
        else if (result.RequiredSnapshotIndex > 0)
            group.Replica.RequestSnapshot(message.From, result.RequiredSnapshotIndex);
    }

    private void MarkHasOutput(LoopGroup group)
    {
        if (group.HasPendingOutput)
            return;
        group.HasPendingOutput = true;
        _groupsWithOutput.Add(group);
    }

    private bool IsRunning(LoopGroup group) => _groups.TryGetValue(group.Id, out LoopGroup? running) && running == group;

    private Peer? FindPeer(int node)
    {
        foreach (Peer peer in _peers)
        {
            if (peer.NodeId == node)
                return peer;
        }

        return null;
    }

    /// <summary>
    /// An event queued for the loop's thread: a received frame, an action to run (perhaps for a group), or a group's request to propose its
    /// waiting writes.
    /// </summary>
    private readonly record struct LoopEvent(Peer? Peer, Frame? Frame, LoopGroup? Group, Action? Action);
}
