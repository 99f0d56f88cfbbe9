namespace Regatta.Raft.Core;

/// <summary>What a node must have on disk before it tells anybody of it.</summary>
/// <param name="Vote">Whom it has voted for in this term, or whose leadership it has accepted; 0: nobody.</param>
public readonly record struct HardState(long Term, int Vote);
