namespace Regatta.Raft.Core;

/// <summary>The metadata of a log entry that the Raft core needs: its term and any membership change, but not its payload.</summary>
/// <param name="Term">The term of the leader that appended the entry.</param>
/// <param name="Membership">
/// The group's new membership, or empty if the entry does not change it. A node whose disk was replaced after it joined must not consider
/// itself a member, because it may have forgotten a vote.
/// </param>
public readonly record struct EntryHeader(long Term, Membership Membership = default);
