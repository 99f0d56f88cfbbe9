namespace Regatta.Raft.Core;

/// <summary>
/// Prevents a single message from raising a node's Raft term by more than <see cref="Step"/>. Standard Raft adopts any higher term, so one
/// corrupt message could push the term to its maximum and make further elections impossible.
/// </summary>
/// <remarks>
/// A node that really is further behind catches up over several messages. Skipping terms is safe, because it is equivalent to holding
/// elections that nobody wins.
/// </remarks>
public static class TermBound
{
    /// <summary>The most that one message can raise a node's term: about a million.</summary>
    public const long Step = 1 << 20;

    /// <summary>
    /// The highest valid term. Even if the term rose by <c>Step</c> a thousand times per second, it would take 139 years to reach this
    /// value.
    /// </summary>
    public const long Greatest = 1L << 62;

    /// <param name="own">This node's term.</param>
    /// <returns>The received term, capped at this node's term plus <c>Step</c>.</returns>
    public static long Of(long heard, long own) => Math.Min(heard, own + Step);

    /// <exception cref="InvalidDataException">The term is out of range, so the sender is faulty or is not a Regatta node.</exception>
    public static long Checked(long term) => term is >= 0 and <= Greatest
        ? term
        : throw new InvalidDataException($"A message between nodes has the term {term}, which no group can reach.");
}
