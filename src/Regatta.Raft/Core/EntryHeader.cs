namespace Regatta.Raft.Core;

/// <summary>The metadata of a log entry that the Raft core needs: its term and any membership change, but not its payload.</summary>
/// <param name="Term">Term of the leader that appended it.</param>
/// <param name="Membership">
/// The group's new membership; empty if the entry does not change it. A member is identified by its node and the disk that it was added
/// with: a node whose disk was replaced since then must treat itself as absent from this membership.
/// </param>
public readonly record struct EntryHeader(long Term, Membership Membership = default);
