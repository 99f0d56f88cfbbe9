namespace Regatta.Raft.Core;

/// <summary>
/// Limits how far one message can raise a node's Raft term: by <see cref="Step"/> at most. Raft adopts any greater term, so one corrupt
/// message could otherwise exhaust the terms and leave the group without a leader for ever. A node that missed more elections than that
/// catches up over several messages. Skipping a term is safe: it is an election that nobody won.
/// </summary>
public static class TermBound
{
    /// <summary>The most that one message can raise a node's term: about a million.</summary>
    public const long Step = 1 << 20;

    /// <summary>The highest valid term. Even at a thousand maximum-size term jumps per second, reaching it would take 139 years.</summary>
    public const long Greatest = 1L << 62;

    /// <param name="own">This node's term.</param>
    /// <returns>The received term, capped at this node's term plus <c>Step</c>.</returns>
    public static long Of(long heard, long own) => Math.Min(heard, own + Step);

    /// <exception cref="InvalidDataException">The term is out of range, so the sender is faulty or is not a Regatta node.</exception>
    public static long Checked(long term) => term is >= 0 and <= Greatest
        ? term
        : throw new InvalidDataException($"A message between nodes has the term {term}, which no group can reach.");
}
