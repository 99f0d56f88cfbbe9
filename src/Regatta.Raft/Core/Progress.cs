namespace Regatta.Raft.Core;

public enum ProgressState
{
    /// <summary>
    /// The leader is searching for the point where the follower's log matches its own, by sending one AppendEntries (a probe) at a time. In
    /// this state, it is ready to send the next probe.
    /// </summary>
    Probe = 1,

    /// <summary>Like <see cref="Probe"/>, but the leader has sent a probe and is waiting for the reply.</summary>
    ProbeSent,

    /// <summary>The leader sends new entries as soon as they are appended, without waiting for replies to earlier ones.</summary>
    Replicate,

    /// <summary>The follower needs entries that have been compacted, so the leader is waiting for it to fetch a snapshot.</summary>
    Snapshot,
}

/// <summary>A leader's record of one follower's replication progress in the current term (Raft's matchIndex and nextIndex).</summary>
/// <param name="MatchIndex">The follower's log is durable and equal to the leader's up to this index.</param>
/// <param name="IsFollowing">The follower has replied in this term, over the current connection.</param>
/// <param name="HasConfirmedMembership">
/// The follower's own log lists it as a member, see <see cref="Message.IsMember"/>. Only then do its acknowledgements count towards a
/// commit.
/// </param>
public readonly record struct Progress(
    int Node, long MatchIndex, long Next, ProgressState State, long SentCommit, bool IsFollowing, bool HasConfirmedMembership)
{
    /// <summary>Whether the leader holds new entries back. See <see cref="RaftCore.PauseReplication"/>.</summary>
    public bool IsPaused { get; init; }
}
