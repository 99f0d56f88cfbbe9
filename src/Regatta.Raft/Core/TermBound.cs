namespace Regatta.Raft.Core;

/// <summary>
/// Bounds what one message can do to a group's term. Terms grow by one with each election, so no group gets near the end of the numbers;
/// but Raft takes over any greater term that it hears of, and one wrong message would leave the group at a term after which there is none,
/// without a leader for ever. Therefore a message moves a node's term by <see cref="Step"/> at most. A node that was away for more
/// elections than that gets to the others' term in several messages. Any term may be skipped: it is an election that nobody won.
/// </summary>
public static class TermBound
{
    /// <summary>A million elections.</summary>
    public const long Step = 1 << 20;

    /// <summary>No group gets there: at a thousand steps per second it would take 139 years.</summary>
    public const long Greatest = 1L << 62;

    /// <param name="own">This node's term.</param>
    /// <returns>The term to act on: the one that was heard, or as near to it as this message can bring the node.</returns>
    public static long Of(long heard, long own) => Math.Min(heard, own + Step);

    /// <exception cref="InvalidDataException">No group has such a term: the node that says so is damaged, or no node.</exception>
    public static long Checked(long term) => term is >= 0 and <= Greatest
        ? term
        : throw new InvalidDataException($"A message between nodes has the term {term}, which no group can reach.");
}
