namespace Regatta.Raft.Core;

/// <summary>Must be on disk before the node sends a message that depends on it.</summary>
/// <param name="Vote">The id of the node that this node voted for or accepted as leader in this term, or 0 if there is none.</param>
public readonly record struct HardState(long Term, int Vote);
