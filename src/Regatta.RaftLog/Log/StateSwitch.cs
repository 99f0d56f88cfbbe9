namespace Regatta.RaftLog.Log;

/// <summary>
/// The arguments for installing a snapshot in a Raft log: which database on disk now holds the table, and the entry after which the log
/// continues.
/// </summary>
/// <param name="State">Id of the table's new database, see <see cref="Storage.DataDirectory.TableStates"/>; null: unchanged.</param>
/// <param name="Index">Index of the last entry that the snapshot contains.</param>
/// <param name="Term">The term of that entry.</param>
internal readonly record struct StateSwitch(UInt128? State, long Index, long Term)
{
    /// <summary>The group has reached at least this term.</summary>
    public long LeaderTerm { get; init; }

    /// <summary>This node's vote if that term is new to it; 0: none.</summary>
    public long Vote { get; init; }

    /// <summary>The group's members as of the snapshot, or later committed ones; null: those that the site was founded with.</summary>
    public GroupMembers? Members { get; init; }

    /// <summary>The former state differed from the leader's history, so nothing of its log stays.</summary>
    public bool IsOtherHistory { get; init; }
}
