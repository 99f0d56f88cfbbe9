namespace Regatta.Raft.Core;

// The follower's side: handles AppendEntries and snapshots (Raft dissertation, section 3.5).
public sealed partial class RaftCore
{
    /// <summary>The index up to which this node's log is known to match the current leader's.</summary>
    public long Matched { get; private set; }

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
    public bool Restore(long index, long term, Membership membership, long senderTerm)
    {
        if (senderTerm > Term)
            BeginTerm(senderTerm, vote: 0);
        if (index <= Commit)
            return false;
        if (index <= Log.Last && Log.TermAt(index) == term)
        {
            Log.CompactTo(index);
        }
        else
        {
            Log.Restart(index, term, membership);
            _truncations++;
            Durable = index;
        }

        Commit = index;
        Durable = Math.Max(Durable, index);
        // A snapshot contains only committed entries, so it matches the log of every later leader.
        Matched = Math.Max(Matched, index);
        if (Leader != 0 && Role != Role.Leader)
            Acknowledge();
        return true;
    }

    /// <summary>Drops the entries up to <paramref name="index"/> from the log. They must have been flushed to the table's files.</summary>
    public void Compact(long index) => Log.CompactTo(Math.Min(index, Commit));

    private Received OnAppend(Message message, bool accepts)
    {
        Accept(message.From);
        if (!accepts || Contradicts(message))
            return new Received(IsContradiction: true);
        if (message.Index > Log.Last)
            return Refuse(message, Log.Last);
        if (message.Index > Commit && Log.TermAt(message.Index) != message.LogTerm)
            return Refuse(message, Math.Max(Commit, Matched));
        // Every leader has all committed entries, so the logs match at least up to our commit index.
        long end = Math.Max(message.Index + message.Entries.Length, Commit);
        long appended = Append(message);
        Matched = Math.Max(Matched, end);
        Commit = Math.Max(Commit, Math.Min(message.Commit, end));
        // Acknowledge now if the entries are already on disk. Otherwise Persisted() does so after the sync.
        if (Durable >= Matched)
            Acknowledge();
        return new Received(appended);
    }

    private Received OnSnapshot(Message message, bool accepts)
    {
        Accept(message.From);
        if (!accepts)
            return new Received(IsContradiction: true);
        if (message.Index > Commit)
            return new Received(SnapshotIndex: message.Index);
        Matched = Math.Max(Matched, Commit);
        if (Durable >= Matched)
            Acknowledge();
        return default;
    }

    /// <summary>
    /// Becomes a follower of the given leader. If this node has not voted in this term, it records a vote for that leader. This keeps it
    /// from helping to elect a second leader in the same term, even after a restart.
    /// </summary>
    private void Accept(int leader)
    {
        if (HardState.Vote == 0)
            HardState = HardState with { Vote = leader };
        if (Role != Role.Follower || Leader != leader || IsLeaderSilent)
            Follow(leader);
    }

    /// <summary>Whether the leader's message gives a different term for an entry that this node has committed.</summary>
    private bool Contradicts(Message message)
    {
        for (long index = Math.Max(message.Index, Log.Start); index <= Math.Min(message.Index + message.Entries.Length, Commit); index++)
        {
            long term = index == message.Index ? message.LogTerm : message.Entries[(int)(index - message.Index - 1)].Term;
            if (Log.TermAt(index) != term)
                return true;
        }

        return false;
    }

    /// <summary>
    /// Appends the message's entries. Entries that are already in the log are skipped, so that a delayed message cannot truncate newer
    /// ones.
    /// </summary>
    /// <returns>The index of the first appended entry, or 0 if nothing was appended.</returns>
    private long Append(Message message)
    {
        long first = message.Index + 1;
        int known = (int)Math.Clamp(Commit - message.Index, 0, message.Entries.Length);
        while (known < message.Entries.Length && first + known <= Log.Last && Log.TermAt(first + known) == message.Entries[known].Term)
            known++;
        if (known == message.Entries.Length)
            return 0;
        if (first + known <= Log.Last)
        {
            Log.TruncateFrom(first + known);
            _truncations++;
            Durable = Math.Min(Durable, Log.Last);
        }

        foreach (EntryHeader header in message.Entries.AsSpan()[known..])
            Log.Append(header);
        return first + known;
    }

    private void Acknowledge() =>
        _messages.Add(new Message(MessageKind.AppendReply, Id, Leader, Term)
        {
            IsGranted = true,
            Index = Math.Min(Matched, Durable),
            IsMember = Membership.All.Contains(Id),
        });

    /// <summary>Queues a reply that refuses an AppendEntries because the logs do not match.</summary>
    /// <param name="continueAfter">The prevLogIndex that the leader should try next.</param>
    private Received Refuse(Message message, long continueAfter)
    {
        _messages.Add(new Message(MessageKind.AppendReply, Id, message.From, Term) { Index = message.Index, Commit = continueAfter });
        return default;
    }
}
