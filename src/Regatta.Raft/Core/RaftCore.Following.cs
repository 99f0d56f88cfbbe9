namespace Regatta.Raft.Core;

// The follower's side: handles AppendEntries and snapshots (Raft dissertation, section 3.5).
public sealed partial class RaftCore
{
    /// <summary>This log is equal to that of the leader of this term up to here.</summary>
    public long Matched { get; private set; }

    /// <summary>
    /// The table's state on disk was replaced by a snapshot. The log continues after it; entries that it had there stay
    /// if they follow the snapshot.
    /// </summary>
    /// <param name="index">Of the last entry that the snapshot covers.</param>
    /// <param name="membership">As of that entry, as this node has to read it, see <see cref="EntryHeader"/>.</param>
    /// <param name="senderTerm">The term of the node that sent the snapshot, which may have moved on since this node asked.</param>
    /// <returns>False: this node has committed more by now, and does not need it.</returns>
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
        // What is committed is in the log of every later leader.
        Matched = Math.Max(Matched, index);
        if (Leader != 0 && Role != Role.Leader)
            Acknowledge();
        return true;
    }

    /// <summary>Every file of the table's state has the entries up to <paramref name="index"/>: the log no longer needs them.</summary>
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
        // Every leader has what is committed.
        long end = Math.Max(message.Index + message.Entries.Length, Commit);
        long appended = Append(message);
        Matched = Math.Max(Matched, end);
        Commit = Math.Max(Commit, Math.Min(message.Commit, end));
        // Otherwise the entries are acknowledged when they are synced.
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
    /// Accepting a leader is as good as a vote for it: a node never helps to elect another one in the same term, even if it restarts.
    /// </summary>
    private void Accept(int leader)
    {
        if (HardState.Vote == 0)
            HardState = HardState with { Vote = leader };
        if (Role != Role.Follower || Leader != leader || IsLeaderSilent)
            Follow(leader);
    }

    /// <summary>Entries that are committed here have other terms in the leader's log.</summary>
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

    /// <summary>Entries that are here already stay: an old message must not remove what follows them.</summary>
    /// <returns>Index of the first entry that was appended; 0: none.</returns>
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

    /// <param name="continueAfter">The leader's log may have the same entry there.</param>
    private Received Refuse(Message message, long continueAfter)
    {
        _messages.Add(new Message(MessageKind.AppendReply, Id, message.From, Term) { Index = message.Index, Commit = continueAfter });
        return default;
    }
}
