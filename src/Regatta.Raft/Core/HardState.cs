namespace Regatta.Raft.Core;

/// <summary>
/// Raft's persistent state: current term and vote. It must be on disk before the node sends a message that depends on it.
/// </summary>
/// <param name="Vote">Whom it has voted for in this term, or whose leadership it has accepted; 0: nobody.</param>
public readonly record struct HardState(long Term, int Vote);
