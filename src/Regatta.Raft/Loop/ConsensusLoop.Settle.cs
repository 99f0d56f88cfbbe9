using System.Runtime.InteropServices;
using Regatta.Raft.Core;
using Progress = Regatta.Raft.Core.Progress;

namespace Regatta.Raft.Loop;

// The last phase of each loop iteration: queues log writes, sends the groups' messages, reports commits, and answers waiting callers.
public sealed partial class ConsensusLoop
{
    private void Settle()
    {
        (_active, _settling) = (_settling, _active);
        foreach (LoopGroup group in _settling)
        {
            group.IsActive = false;
            if (IsRunning(group))
                Settle(group);
        }

        _settling.Clear();
        long now = _time.GetTimestamp();
        foreach (Peer peer in _peers)
        {
            peer.Flush(now);
            peer.PublishContact();
        }

        Confirm();
    }

    private void Settle(LoopGroup group)
    {
        RaftCore core = group.Core;
        _timed.Add(group);
        WriteHardState(group);
        // Record the new commit index in the event trace now, without waiting for our own disk sync. Another node can see the effect of the
        // commit before that sync finishes.
        if (core.Commit > group.Committed)
            _trace?.Committed(group.Id, core.Commit);
        if (!group.IsHeld)
        {
            if (core.Role == Role.Leader && group.LedTerm != core.Term)
                BeginToLead(group);
            TakeTurn(group);
            core.TakeMessages(_messages);
            foreach (Message message in _messages)
                Send(group, message);
            _messages.Clear();
        }
        else if (core.Role != Role.Leader)
        {
            TakeTurn(group);
        }

        if (core.Extent != group.Extent)
            MarkWriting(group);
        long commit = Math.Min(core.Commit, core.Durable);
        if (commit > group.Committed)
        {
            group.Committed = commit;
            group.Replica.Commit(commit);
        }

        Show(group);
    }

    /// <summary>
    /// Queues the term and vote for writing if they have changed, and holds back the group's outgoing messages until they are on disk. Call
    /// this before writing any entries of the new term.
    /// </summary>
    private void WriteHardState(LoopGroup group)
    {
        if (group.Core.HardState == group.Written)
            return;
        group.Written = group.Core.HardState;
        group.IsHeld = true;
        group.Replica.Write(group.Written);
        MarkWriting(group);
    }

    private void BeginToLead(LoopGroup group)
    {
        group.LedTerm = group.Core.Term;
        group.QuorumLostAt = 0;
        _trace?.Won(group.Id, group.Core.Term);
        if (group.Core.Propose() != 0)
            group.Replica.WriteEmpty(group.Core.Term);
    }

    private static void TakeTurn(LoopGroup group)
    {
        if (!group.WantsTurn)
            return;
        group.WantsTurn = false;
        group.Replica.TakeTurn(group.Core);
    }

    /// <summary>Registers the group as having log writes that wait for the next sync.</summary>
    private void MarkWriting(LoopGroup group)
    {
        group.Extent = group.Core.Extent;
        if (group.IsWriting)
            return;
        group.IsWriting = true;
        _writing.Add(group);
    }

    private static void Show(LoopGroup group)
    {
        RaftCore core = group.Core;
        GroupView before = group.View;
        bool isReady = core.Role == Role.Leader && group.Committed >= core.Log.Start && core.Log.TermAt(group.Committed) == core.Term;
        NodeSet following = NodeSet.Empty;
        foreach (ref readonly Progress progress in core.Progress)
        {
            if (progress.IsFollowing)
                following = following.With(progress.Node);
        }

        // Report no leader while the leader is silent, or while this node is elected but not ready to serve.
        int leader = core.IsLeaderSilent || (core.Role == Role.Leader && !isReady) ? 0 : core.Leader;
        if (before.Term == core.Term && before.Leader == leader && before.IsReady == isReady && before.Following == following
            && before.Voters == core.Membership.Voters)
            return;
        GroupView view = new(core.Term, leader, isReady, core.Membership.Voters, following);
        group.Show(view);
        if (!isReady)
            FailConfirmations(group);
        if (before.Term != view.Term || before.Leader != view.Leader || before.IsReady != view.IsReady)
            group.Replica.OnChanged(view);
    }

    private void Send(LoopGroup group, Message message)
    {
        if (PeerOf(message.To) is not { } peer || (message.Kind == MessageKind.AppendReply && _paused.ContainsKey(group)))
            return;
        if (message is { Kind: MessageKind.AppendReply, IsGranted: true })
        {
            if (!group.OwesReply && group.Acknowledged == (message.Term, message.Index))
                return;
            (group.OwesReply, group.Acknowledged) = (false, (message.Term, message.Index));
            _trace?.Matched(group.Id, message.Term, message.Index);
            // Remember how far we have acknowledged the log, capped at the last index received from this term's leader. The leader counts
            // our acknowledgement towards a commit only for entries that it has sent us.
            group.Replica.OnAcknowledged(
                message.Term, Math.Min(message.Index, group.Received.Term == message.Term ? group.Received.Index : 0));
        }

        bool isReplicating = message.Kind == MessageKind.Append && StateOf(group.Core, message.To) == ProgressState.Replicate;
        if (message.Entries.IsEmpty)
        {
            // While entries are being pipelined, an empty AppendEntries only updates the commit index and needs no reply.
            peer.Add(group.Id, message, [], needsReply: !isReplicating);
        }
        else if (!peer.Starves(group, _options.MaxBytesUnderWay))
        {
            SendEntries(group, peer, message);
        }
        else if (!isReplicating)
        {
            // The peer has too much unacknowledged data to take more entries. Send the AppendEntries without them, because we still need a
            // reply to learn that the peer accepts us as leader.
            peer.Add(group.Id, message with { Entries = [] }, []);
        }
    }

    private static ProgressState? StateOf(RaftCore core, int node)
    {
        foreach (ref readonly Progress progress in core.Progress)
        {
            if (progress.Node == node)
                return progress.State;
        }

        return null;
    }

    /// <summary>Sends an AppendEntries message, split into several if it does not fit into one frame.</summary>
    private void SendEntries(LoopGroup group, Peer peer, Message message)
    {
        int sent = 0;
        while (sent < message.Entries.Length)
        {
            if (sent > 0 && peer.Starves(group, _options.MaxBytesUnderWay))
                return;
            if (peer.FrameBytes + ReadContents(group, message, sent) > MaxFrameBytes)
                peer.Flush(_time.GetTimestamp());
            Message part = sent == 0 && _contents.Count == message.Entries.Length
                ? message
                : message with
                {
                    Index = message.Index + sent,
                    LogTerm = sent == 0 ? message.LogTerm : message.Entries[sent - 1].Term,
                    Entries = message.Entries.Slice(sent, _contents.Count),
                };
            peer.Add(group.Id, part, CollectionsMarshal.AsSpan(_contents));
            sent += _contents.Count;
        }
    }

    /// <summary>Reads as many of the message's entries as fit into a frame, and at least one.</summary>
    /// <returns>The total size of the entries read, in bytes.</returns>
    private long ReadContents(LoopGroup group, Message message, int from)
    {
        _contents.Clear();
        long bytes = 0;
        for (int i = from; i < message.Entries.Length; i++)
        {
            ReadOnlyMemory<byte> content = group.Replica.Read(message.Index + 1 + i);
            if (_contents.Count > 0 && bytes + content.Length > MaxFrameBytes)
                break;
            _contents.Add(content);
            bytes += content.Length;
        }

        return bytes;
    }

    /// <summary>Completes the pending leadership checks (ReadIndex) that a quorum has now confirmed.</summary>
    private void Confirm()
    {
        for (int i = _confirming.Count - 1; i >= 0; i--)
        {
            LoopGroup group = _confirming[i];
            long contact = ContactOf(group.View);
            group.Confirmations.RemoveAll(waiter =>
            {
                if (contact <= waiter.Since)
                    return false;
                waiter.Confirmed.SetResult(true);
                return true;
            });
            if (group.Confirmations.Count == 0)
                _confirming.RemoveAt(i);
        }
    }

    private static void FailConfirmations(LoopGroup group)
    {
        foreach ((TaskCompletionSource<bool> confirmed, _) in group.Confirmations)
            confirmed.SetResult(false);
        group.Confirmations.Clear();
    }
}
