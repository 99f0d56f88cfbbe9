namespace Regatta.RaftLog.Log;

/// <summary>Describes a snapshot to install in a Raft log: the database that holds it, and its last entry.</summary>
/// <param name="State">
/// The id of the table's new database, or null to keep the current one. See <see cref="Storage.DataDirectory.TableStates"/>.
/// </param>
/// <param name="Index">Index of the last entry that the snapshot contains.</param>
/// <param name="Term">The term of the snapshot's last entry.</param>
internal readonly record struct StateSwitch(UInt128? State, long Index, long Term)
{
    /// <summary>The term of the node that served the snapshot. This node adopts it if it is higher than its own.</summary>
    public long LeaderTerm { get; init; }

    /// <summary>The vote to record if this node adopts <c>LeaderTerm</c> as a new term, or 0 for none.</summary>
    public long Vote { get; init; }

    /// <summary>The group's committed members as of the snapshot or later. Null if they are the site's original nodes.</summary>
    public GroupMembers? Members { get; init; }

    /// <summary>Whether this node's old copy had diverged from the leader's history, so that its whole log is discarded.</summary>
    public bool IsOtherHistory { get; init; }
}
