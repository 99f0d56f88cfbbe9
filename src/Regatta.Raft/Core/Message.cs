using System.Collections.Immutable;

namespace Regatta.Raft.Core;

/// <summary>Determines which fields of <c>Message</c> are used.</summary>
public enum MessageKind
{
    /// <summary>
    /// Asks whether the receiver would vote for the sender in the next term. <see cref="Message.Index"/> and <see cref="Message.LogTerm"/>
    /// identify the sender's last entry.
    /// </summary>
    PreVote = 1,
    PreVoteReply,

    /// <summary>Raft's RequestVote. Uses the same fields as <see cref="PreVote"/>.</summary>
    Vote,
    VoteReply,

    /// <summary>
    /// Raft's AppendEntries. <see cref="Message.Index"/> and <see cref="Message.LogTerm"/> are prevLogIndex and prevLogTerm. A message
    /// without <see cref="Message.Entries"/> still carries the commit index.
    /// </summary>
    Append,

    /// <summary>
    /// The reply to AppendEntries. On success, the follower's log is durable and matches the leader's up to <see cref="Message.Index"/>. On
    /// refusal, the follower has no matching entry at that index, and the <see cref="Message.CommitIndex"/> field is reused for the
    /// prevLogIndex that the leader should try next.
    /// </summary>
    AppendReply,

    /// <summary>
    /// Tells the receiver to fetch a snapshot at <see cref="Message.Index"/> or later, because the entries that it needs have been
    /// compacted.
    /// </summary>
    Snapshot,

    /// <summary>The leader asks the receiver to take over its leadership (Raft's TimeoutNow).</summary>
    Campaign,

    /// <summary>Announces that the sender has stopped leading for the rest of this term.</summary>
    NotLeading,

    NewTerm,
}

public sealed record Message(MessageKind Kind, int From, int To, long Term)
{
    public long Index { get; init; }

    public long LogTerm { get; init; }

    /// <summary>
    /// The leader's commit index. A reply that refuses an AppendEntries reuses this field for the prevLogIndex that the leader should try
    /// next.
    /// </summary>
    public long CommitIndex { get; init; }

    /// <summary>In a reply: whether the vote was granted or the entries were accepted.</summary>
    public bool IsGrantedOrAccepted { get; init; }

    /// <summary>
    /// In an AppendEntries reply: whether the sender's own log lists it as a member. If not, the reply does not count towards a commit,
    /// because the sender may have lost its disk and forgotten a vote for a newer leader.
    /// </summary>
    public bool IsMember { get; init; }

    public ImmutableArray<EntryHeader> Entries { get; init; } = [];
}
