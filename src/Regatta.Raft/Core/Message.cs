using System.Collections.Immutable;

namespace Regatta.Raft.Core;

/// <summary>The type of a Raft message. It determines which fields of <c>Message</c> are used.</summary>
public enum MessageKind
{
    /// <summary>
    /// Would you vote for me in the next term? <see cref="Message.Index"/> and <see cref="Message.LogTerm"/>: the sender's last entry.
    /// </summary>
    PreVote = 1,
    PreVoteReply,

    /// <summary>Vote for me in this term. Fields as in <see cref="PreVote"/>.</summary>
    Vote,
    VoteReply,

    /// <summary>
    /// Raft's AppendEntries: <see cref="Message.Entries"/> follow the entry <see cref="Message.Index"/>, whose term is
    /// <see cref="Message.LogTerm"/>. Without entries it tells the commit index.
    /// </summary>
    Append,

    /// <summary>
    /// Accepted: the sender's log is durable, and equal to the leader's, up to <see cref="Message.Index"/>. Refused: it has no such entry
    /// <see cref="Message.Index"/>; try again after <see cref="Message.Commit"/>.
    /// </summary>
    AppendReply,

    /// <summary>
    /// The entries that the receiver needs are compacted: it has to fetch the state up to <see cref="Message.Index"/> or later.
    /// </summary>
    Snapshot,

    /// <summary>The leader asks the receiver to take over its leadership (Raft's TimeoutNow).</summary>
    Campaign,

    /// <summary>The sender does not lead in this term, and will not again.</summary>
    NotLeading,

    /// <summary>Tells nothing but its sender's term.</summary>
    NewTerm,
}

/// <summary>
/// A Raft message from one node's <see cref="RaftCore"/> to another's. It carries the sender's term; a receiver with a lower term adopts
/// it.
/// </summary>
public sealed record Message(MessageKind Kind, int From, int To, long Term)
{
    public long Index { get; init; }

    public long LogTerm { get; init; }

    /// <summary>Up to where the leader knows its log to be committed. In a refusal: where to go on.</summary>
    public long Commit { get; init; }

    /// <summary>A vote is granted, or entries are accepted.</summary>
    public bool IsGranted { get; init; }

    /// <summary>
    /// In a reply to entries: the sender is a member by its own log. A node that lost its disk may have promised another leader not to
    /// accept them, so its reply does not count.
    /// </summary>
    public bool IsMember { get; init; }

    public ImmutableArray<EntryHeader> Entries { get; init; } = [];
}
