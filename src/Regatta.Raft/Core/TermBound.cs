namespace Regatta.Raft.Core;

/// <summary>
/// Limits how far one message can raise a node's Raft term: by <see cref="Step"/> at most. Raft adopts any greater term, so one corrupt
/// message could otherwise exhaust the terms and leave the group without a leader for ever. A node that missed more elections than that
/// catches up over several messages. Skipping a term is safe: it is an election that nobody won.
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
