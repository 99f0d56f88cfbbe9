using System.Runtime.InteropServices;
using Regatta.Raft.Core;
using Progress = Regatta.Raft.Core.Progress;

namespace Regatta.Raft.Loop;

// The last phase of each loop iteration: queues log writes, sends the groups' messages, reports commits, and answers waiting callers.
public sealed partial class ConsensusLoop
{
    private void ProcessReady()
    {
        ResumeThrottledGroups();
        (_groupsWithOutput, _groupsBeingProcessed) = (_groupsBeingProcessed, _groupsWithOutput);
        foreach (LoopGroup group in _groupsBeingProcessed)
        {
            group.HasPendingOutput = false;
            if (IsRunning(group))
                ProcessReady(group);
        }

        _groupsBeingProcessed.Clear();
        long now = _time.GetTimestamp();
        foreach (Peer peer in _peers)
        {
            peer.Flush(now);
            peer.PublishLastAckTime();
        }

        CompleteLeadershipChecks();
    }

    /// <summary>Runs before any other group sends, so that the groups take turns in a peer's window.</summary>
    private void ResumeThrottledGroups()
    {
        foreach (Peer peer in _peers)
        {
            while (peer.TakeResumableGroup() is { } group)
            {
                group.Core.ResumeReplication(peer.NodeId);
                if (IsRunning(group))
                    ProcessReady(group);
            }
        }
    }

    private void ProcessReady(LoopGroup group)
    {
        RaftCore core = group.Core;
        _groupsNeedingTimeoutCheck.Add(group);
        WriteHardState(group);
        // Record the new commit index in the event trace now, without waiting for our own disk sync. Another node can see the effect of the
        // commit before that sync finishes.
        if (core.CommitIndex > group.CommitReportedToReplica)
            _trace?.RecordCommitted(group.Id, core.CommitIndex);
        if (!group.IsHardStateUnsynced)
        {
            if (core.Role == Role.Leader && group.LastElectedTerm != core.Term)
                OnElected(group);
            ProposeQueued(group);
            core.TakeMessages(_outgoingMessages);
            foreach (Message message in _outgoingMessages)
                Send(group, message);
            _outgoingMessages.Clear();
        }
        else if (core.Role != Role.Leader)
        {
            ProposeQueued(group);
        }

        if (core.LogEnd != group.LogEndAwaitingSync)
            MarkUnsynced(group);
        long commit = Math.Min(core.CommitIndex, core.DurableIndex);
        if (commit > group.CommitReportedToReplica)
        {
            group.CommitReportedToReplica = commit;
            group.Replica.OnCommitted(commit);
        }

        PublishView(group);
    }

    /// <summary>
    /// Queues the term and vote for writing if they have changed, and holds back the group's outgoing messages until they are on disk. Call
    /// this before writing any entries of the new term.
    /// </summary>
    private void WriteHardState(LoopGroup group)
    {
        if (group.Core.HardState == group.WrittenHardState)
            return;
        group.WrittenHardState = group.Core.HardState;
        group.IsHardStateUnsynced = true;
        group.Replica.Write(group.WrittenHardState);
        MarkUnsynced(group);
    }

    private void OnElected(LoopGroup group)
    {
        group.LastElectedTerm = group.Core.Term;
        group.QuorumLostAt = 0;
        _trace?.RecordElected(group.Id, group.Core.Term);
        if (group.Core.Propose() != 0)
            group.Replica.WriteEmptyEntry(group.Core.Term);
    }

    private static void ProposeQueued(LoopGroup group)
    {
        if (!group.HasQueuedProposals)
            return;
        group.HasQueuedProposals = false;
        group.Replica.ProposeQueued(group.Core);
    }

    private void MarkUnsynced(LoopGroup group)
    {
        group.LogEndAwaitingSync = group.Core.LogEnd;
        if (group.HasUnsyncedWrites)
            return;
        group.HasUnsyncedWrites = true;
        _unsyncedGroups.Add(group);
    }

    private static void PublishView(LoopGroup group)
    {
        RaftCore core = group.Core;
        LeadershipView oldView = group.View;
        bool isReady = core.Role == Role.Leader && group.CommitReportedToReplica >= core.LogTerms.SnapshotIndex
            && core.LogTerms.TermAt(group.CommitReportedToReplica) == core.Term;
        NodeSet followers = NodeSet.Empty;
        foreach (ref readonly Progress progress in core.Progress)
        {
            if (progress.IsFollowing)
                followers = followers.With(progress.Node);
        }

        // Report no leader while the leader is silent, or while this node is elected but not ready to serve.
        int leader = core.IsLeaderSilent || (core.Role == Role.Leader && !isReady) ? 0 : core.LeaderId;
        bool isSameLeadership = oldView.Term == core.Term && oldView.Leader == leader && oldView.IsReadyLeader == isReady;
        if (isSameLeadership && oldView.Followers == followers && oldView.Voters == core.Membership.Voters)
            return;
        LeadershipView view = new(core.Term, leader, isReady, core.Membership.Voters, followers);
        group.PublishView(view);
        if (!isReady)
            FailLeadershipChecks(group);
        if (!isSameLeadership)
            group.Replica.OnLeadershipChanged(view);
    }

    private void Send(LoopGroup group, Message message)
    {
        if (FindPeer(message.To) is not { } peer
            || (message.Kind == MessageKind.AppendReply && _leaderCommitByPausedGroup.ContainsKey(group)))
            return;
        if (message is { Kind: MessageKind.AppendReply, IsGrantedOrAccepted: true })
        {
            if (!group.IsReplyDue && group.LastAckSent == (message.Term, message.Index))
                return;
            (group.IsReplyDue, group.LastAckSent) = (false, (message.Term, message.Index));
            _trace?.RecordAckSent(group.Id, message.Term, message.Index);
            // Remember how far we have acknowledged the log, capped at the last index received from this term's leader. The leader counts
            // our acknowledgement towards a commit only for entries that it has sent us.
            group.Replica.OnAckSentToLeader(
                message.Term,
                Math.Min(message.Index, group.LastReceivedFromLeader.Term == message.Term ? group.LastReceivedFromLeader.Index : 0));
        }

        Progress? follower = message.Kind == MessageKind.Append ? FindProgress(group.Core, message.To) : null;
        bool isReplicating = follower is { State: ProgressState.Replicate };
        // Drop a message that follows entries which were taken back. The follower would refuse it.
        if (isReplicating && message.Index >= follower?.Next)
            return;
        int sentCount = SendEntries(group, peer, message);
        if (sentCount < message.Entries.Length)
        {
            group.Core.PauseReplication(message.To, firstUnsent: message.Index + 1 + sentCount);
            peer.Throttle(group);
        }

        // While entries are being pipelined, an empty AppendEntries only updates the commit index and needs no reply. A probe needs one
        // even without its entries, so that we learn that the peer accepts us as leader.
        if (sentCount == 0)
            peer.Add(group.Id, message with { Entries = [] }, [], needsReply: !isReplicating);
    }

    private static Progress? FindProgress(RaftCore core, int node)
    {
        foreach (ref readonly Progress progress in core.Progress)
        {
            if (progress.Node == node)
                return progress;
        }

        return null;
    }

    /// <summary>Sends entries while the peer's window has room. A small message also passes a full window.</summary>
    /// <returns>How many of the message's entries were sent.</returns>
    private int SendEntries(LoopGroup group, Peer peer, Message message)
    {
        int sentCount = 0;
        while (sentCount < message.Entries.Length && !peer.IsFull)
        {
            long roomBytes = peer.WindowRoomBytes;
            if (roomBytes <= 0 && sentCount > 0)
                break;
            long bytes = ReadEntries(group, message, sentCount, Math.Clamp(roomBytes, LatencyWindow.SmallBytes, MaxFrameBytes));
            if (roomBytes <= 0 && bytes > LatencyWindow.SmallBytes)
                break;
            if (peer.OutgoingFrameBytes + bytes > MaxFrameBytes)
                peer.Flush(_time.GetTimestamp());
            Message part = Slice(message, sentCount, _entryBuffer.Count);
            peer.Add(group.Id, part, CollectionsMarshal.AsSpan(_entryBuffer));
            sentCount += _entryBuffer.Count;
        }

        return sentCount;
    }

    private static Message Slice(Message message, int start, int count)
    {
        if (start == 0 && count == message.Entries.Length)
            return message;
        return message with
        {
            Index = message.Index + start,
            LogTerm = start == 0 ? message.LogTerm : message.Entries[start - 1].Term,
            Entries = message.Entries.Slice(start, count),
        };
    }

    /// <summary>Reads as many entries as fit into <paramref name="maxBytes"/>, and at least one.</summary>
    /// <returns>The total size of the entries read, in bytes.</returns>
    private long ReadEntries(LoopGroup group, Message message, int from, long maxBytes)
    {
        _entryBuffer.Clear();
        long bytes = 0;
        for (int i = from; i < message.Entries.Length && bytes < maxBytes; i++)
        {
            ReadOnlyMemory<byte> content = group.Replica.Read(message.Index + 1 + i);
            if (_entryBuffer.Count > 0 && bytes + content.Length > maxBytes)
                break;
            _entryBuffer.Add(content);
            bytes += content.Length;
        }

        return bytes;
    }

    private void CompleteLeadershipChecks()
    {
        for (int i = _groupsConfirmingLeadership.Count - 1; i >= 0; i--)
        {
            LoopGroup group = _groupsConfirmingLeadership[i];
            long contact = GetQuorumContactAt(group.View);
            group.PendingLeadershipChecks.RemoveAll(waiter =>
            {
                if (contact <= waiter.RequestedAt)
                    return false;
                waiter.Completion.SetResult(true);
                return true;
            });
            if (group.PendingLeadershipChecks.Count == 0)
                _groupsConfirmingLeadership.RemoveAt(i);
        }
    }

    private static void FailLeadershipChecks(LoopGroup group)
    {
        foreach ((TaskCompletionSource<bool> completion, _) in group.PendingLeadershipChecks)
            completion.SetResult(false);
        group.PendingLeadershipChecks.Clear();
    }
}
