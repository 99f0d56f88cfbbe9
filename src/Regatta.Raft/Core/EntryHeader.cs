namespace Regatta.Raft.Core;

/// <summary>The metadata of a log entry that the Raft core needs: its term and any membership change, but not its payload.</summary>
/// <param name="Membership">
/// The group's new membership, or empty if the entry does not change it. Being listed here is not enough for a node whose disk was replaced
/// after it joined. Such a node may have forgotten a vote, so it must not act as a member until it has been removed and added again.
/// </param>
public readonly record struct EntryHeader(long Term, Membership Membership = default);
