namespace Regatta.Protocol.Sessions;

/// <summary>
/// One table's entry in a <c>SessionToken</c>, with the highest revision that the client has seen. <c>History</c> and <c>Number</c>
/// distinguish the table from a recreated one of the same name.
/// </summary>
/// <param name="History">The history id: the random id that the leader site got when it was founded.</param>
/// <param name="Number">
/// The table's creation number; with the same history id, a re-created table has a larger one. <c>NoIncarnation</c> if the client has seen
/// only the history id, but not the table.
/// </param>
public readonly record struct SeenTable(Guid History, long Number, long Revision)
{
    /// <summary>Means that the table's creation number is unknown. Every real creation number is larger.</summary>
    public const long NoIncarnation = 0;

    /// <summary>The lowest revision that a table can have after a history break (the jump in revisions that a recovery causes).</summary>
    public const long LowestBreak = 100_000_000;

    /// <summary>
    /// Returns the newer of two entries for the same table name and history ID. Normally the higher creation number wins, because Go
    /// Regatta restarts a recreated table at revision 0. After a history break the higher revision wins instead, because a recovery can
    /// bring back a table with an older creation number.
    /// </summary>
    internal static SeenTable Later(in SeenTable one, in SeenTable other) => one.Rank().CompareTo(other.Rank()) >= 0 ? one : other;

    private (long, long, long) Rank() => (Revision >= LowestBreak ? Revision : 0, Number, Revision);
}
