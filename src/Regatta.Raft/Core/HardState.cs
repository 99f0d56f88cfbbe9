namespace Regatta.Raft.Core;

/// <summary>
/// Raft's persistent state: current term and vote. It must be on disk before the node sends a message that depends on it.
/// </summary>
/// <param name="Vote">Id of the node that this node voted for, or accepted as leader, in this term; 0: none.</param>
public readonly record struct HardState(long Term, int Vote);
