namespace Regatta.Raft.Core;

/// <summary>How a leader currently replicates to one follower: by probing, by pipelining entries, or by snapshot.</summary>
public enum ProgressState
{
    /// <summary>It is not known where the follower's log ends: one message at a time finds out. The next one can be sent.</summary>
    Probe = 1,

    /// <summary>As <see cref="Probe"/>; a message is on its way.</summary>
    ProbeSent,

    /// <summary>Entries are sent as they come, without waiting for replies.</summary>
    Replicate,

    /// <summary>The follower fetches a snapshot.</summary>
    Snapshot,
}

/// <summary>A leader's record of one follower's replication progress in the current term (Raft's matchIndex and nextIndex).</summary>
/// <param name="Match">The member's log is durable and equal to the leader's up to here.</param>
/// <param name="Next">Index of the next entry to send.</param>
/// <param name="Told">The commit index that the member was told.</param>
/// <param name="IsFollowing">It has answered in this term, over the present connection.</param>
/// <param name="IsMember">It is a member by its own log, see <see cref="Message.IsMember"/>; only then does its log count.</param>
public readonly record struct Progress(int Node, long Match, long Next, ProgressState State, long Told, bool IsFollowing, bool IsMember);
