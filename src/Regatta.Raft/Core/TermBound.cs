namespace Regatta.Raft.Core;

/// <summary>
/// Prevents a single message from raising a node's Raft term by more than <see cref="MaxIncrease"/>. Standard Raft adopts any higher term,
/// so one corrupt message could push the term to its maximum and make further elections impossible.
/// </summary>
/// <remarks>
/// A node that really is further behind catches up over several messages. Skipping terms is safe, because it is equivalent to holding
/// elections that nobody wins.
/// </remarks>
public static class TermBound
{
    public const long MaxIncrease = 1 << 20;

    /// <summary>
    /// The highest valid term. Even if the term rose by <c>MaxIncrease</c> a thousand times per second, it would take 139 years to reach
    /// this value.
    /// </summary>
    public const long MaxTerm = 1L << 62;

    public static long Clamp(long receivedTerm, long localTerm) => Math.Min(receivedTerm, localTerm + MaxIncrease);

    /// <exception cref="InvalidDataException">The term is out of range, so the sender is faulty or is not a Regatta node.</exception>
    public static long Validate(long term)
    {
        if (term is >= 0 and <= MaxTerm)
            return term;
        throw new InvalidDataException($"A message between nodes has the term {term}, which no group can reach.");
    }
}
