namespace Regatta.Raft.Core;

/// <summary>The metadata of a log entry that the Raft core needs: its term and any membership change, but not its payload.</summary>
/// <param name="Term">Term of the leader that appended it.</param>
/// <param name="Membership">
/// The group's new membership, or empty if the entry does not change it. Membership is tied to a node's disk, so a node whose disk was
/// replaced after it was added must not consider itself a member.
/// </param>
public readonly record struct EntryHeader(long Term, Membership Membership = default);
