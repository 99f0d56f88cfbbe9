namespace Regatta.Raft.Core;

// The follower's side: handles AppendEntries and snapshots (Raft dissertation, section 3.5).
public sealed partial class RaftCore
{
    /// <summary>The index up to which this node's log is known to match the current leader's.</summary>
    public long MatchIndex { get; private set; }

    /// <summary>
    /// Tells the core that a snapshot was installed. Entries after the snapshot are kept if the log contains the snapshot's last entry;
    /// otherwise the log is discarded.
    /// </summary>
    /// <param name="index">The index of the last entry that the snapshot covers.</param>
    /// <param name="membership">
    /// The membership as of the snapshot. Leave this node out if its disk has since been replaced, because it may have forgotten a vote.
    /// </param>
    /// <param name="senderTerm">
    /// The term of the node that sent the snapshot. It may have increased since the snapshot was requested.
    /// </param>
    /// <returns>False if the snapshot was ignored because this node's commit index has already reached <c>index</c>.</returns>
    public bool OnSnapshotInstalled(long index, long term, Membership membership, long senderTerm)
    {
        if (senderTerm > Term)
            BeginTerm(senderTerm, vote: 0);
        if (index <= CommitIndex)
            return false;
        if (index <= LogTerms.LastIndex && LogTerms.TermAt(index) == term)
        {
            LogTerms.CompactTo(index);
        }
        else
        {
            LogTerms.Reset(index, term, membership);
            _truncationCount++;
            DurableIndex = index;
        }

        CommitIndex = index;
        DurableIndex = Math.Max(DurableIndex, index);
        // A snapshot contains only committed entries, so it matches the log of every later leader.
        MatchIndex = Math.Max(MatchIndex, index);
        if (LeaderId != 0 && Role != Role.Leader)
            SendAppendAck();
        return true;
    }

    /// <summary>Drops the entries up to <paramref name="index"/> from the log. They must have been flushed to the table's files.</summary>
    public void Compact(long index) => LogTerms.CompactTo(Math.Min(index, CommitIndex));

    private ReceiveResult OnAppend(Message message, bool acceptsLeader)
    {
        AcceptLeader(message.From);
        if (!acceptsLeader || ConflictsWithCommitted(message))
            return new ReceiveResult(HasDiverged: true);
        if (message.Index > LogTerms.LastIndex)
            return RejectAppend(message, LogTerms.LastIndex);
        if (message.Index > CommitIndex && LogTerms.TermAt(message.Index) != message.LogTerm)
            return RejectAppend(message, Math.Max(CommitIndex, MatchIndex));
        // Every leader has all committed entries, so the logs match at least up to our commit index.
        long lastIndex = Math.Max(message.Index + message.Entries.Length, CommitIndex);
        long firstAppended = AppendAndGetFirstIndex(message);
        MatchIndex = Math.Max(MatchIndex, lastIndex);
        CommitIndex = Math.Max(CommitIndex, Math.Min(message.CommitIndex, lastIndex));
        // Acknowledge now if the entries are already on disk. Otherwise OnPersisted() does so after the sync.
        if (DurableIndex >= MatchIndex)
            SendAppendAck();
        return new ReceiveResult(firstAppended);
    }

    private ReceiveResult OnSnapshot(Message message, bool acceptsLeader)
    {
        AcceptLeader(message.From);
        if (!acceptsLeader)
            return new ReceiveResult(HasDiverged: true);
        if (message.Index > CommitIndex)
            return new ReceiveResult(RequiredSnapshotIndex: message.Index);
        MatchIndex = Math.Max(MatchIndex, CommitIndex);
        if (DurableIndex >= MatchIndex)
            SendAppendAck();
        return default;
    }

    /// <summary>
    /// Becomes a follower of the given leader. If this node has not voted in this term, it records a vote for that leader. This keeps it
    /// from helping to elect a second leader in the same term, even after a restart.
    /// </summary>
    private void AcceptLeader(int leader)
    {
        if (HardState.Vote == 0)
            HardState = HardState with { Vote = leader };
        if (Role != Role.Follower || LeaderId != leader || IsLeaderSilent)
            BecomeFollower(leader);
    }

    /// <summary>Whether the leader's message gives a different term for an entry that this node has committed.</summary>
    private bool ConflictsWithCommitted(Message message)
    {
        for (long index = Math.Max(message.Index, LogTerms.SnapshotIndex);
            index <= Math.Min(message.Index + message.Entries.Length, CommitIndex); index++)
        {
            long term = index == message.Index ? message.LogTerm : message.Entries[(int)(index - message.Index - 1)].Term;
            if (LogTerms.TermAt(index) != term)
                return true;
        }

        return false;
    }

    /// <summary>
    /// Appends the message's entries. Entries that are already in the log are skipped, so that a delayed message cannot truncate newer
    /// ones.
    /// </summary>
    /// <returns>The index of the first appended entry, or 0 if nothing was appended.</returns>
    private long AppendAndGetFirstIndex(Message message)
    {
        long first = message.Index + 1;
        int skipCount = (int)Math.Clamp(CommitIndex - message.Index, 0, message.Entries.Length);
        while (skipCount < message.Entries.Length && first + skipCount <= LogTerms.LastIndex
            && LogTerms.TermAt(first + skipCount) == message.Entries[skipCount].Term)
            skipCount++;
        if (skipCount == message.Entries.Length)
            return 0;
        if (first + skipCount <= LogTerms.LastIndex)
        {
            LogTerms.TruncateFrom(first + skipCount);
            _truncationCount++;
            DurableIndex = Math.Min(DurableIndex, LogTerms.LastIndex);
        }

        foreach (EntryHeader header in message.Entries.AsSpan()[skipCount..])
            LogTerms.Append(header);
        return first + skipCount;
    }

    private void SendAppendAck() =>
        _outgoingMessages.Add(new Message(MessageKind.AppendReply, Id, LeaderId, Term)
        {
            IsGrantedOrAccepted = true,
            Index = Math.Min(MatchIndex, DurableIndex),
            IsMember = Membership.All.Contains(Id),
        });

    private ReceiveResult RejectAppend(Message message, long hintIndex)
    {
        _outgoingMessages.Add(
            new Message(MessageKind.AppendReply, Id, message.From, Term) { Index = message.Index, CommitIndex = hintIndex });
        return default;
    }
}
