namespace Regatta.RaftLog.Log;

/// <param name="TableCopyId">
/// The id of the table's new database, or null to keep the current one. See <see cref="Storage.DataDirectory.TableCopyStore"/>.
/// </param>
internal readonly record struct SnapshotMetadata(UInt128? TableCopyId, long Index, long Term)
{
    /// <summary>The current term of the node that sent the snapshot. If this node's term is lower, it advances to this term.</summary>
    public long LeaderTerm { get; init; }

    /// <summary>
    /// The node id to store as this node's vote (Raft's votedFor) if its term advances to <c>LeaderTerm</c>. 0 means no vote.
    /// </summary>
    public long Vote { get; init; }

    /// <summary>
    /// The group's committed membership, which is at least as recent as the snapshot. Null if the members are the site's original nodes.
    /// </summary>
    public GroupMembers? Members { get; init; }

    /// <summary>
    /// Whether the snapshot replaces a copy of the table that has diverged from the leader's. If true, this node discards the group's
    /// entire log.
    /// </summary>
    public bool HasDiverged { get; init; }
}
