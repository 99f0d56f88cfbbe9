namespace Regatta.Raft.Core;

/// <summary>The metadata of a log entry that the Raft core needs: its term and any membership change, but not its payload.</summary>
/// <param name="Term">Term of the leader that appended it.</param>
/// <param name="Membership">
/// Empty: the entry does not change the membership. A member is a node with the disk with which it was added. A node that has another disk
/// now is not in the set, as that node has to read it.
/// </param>
public readonly record struct EntryHeader(long Term, Membership Membership = default);
