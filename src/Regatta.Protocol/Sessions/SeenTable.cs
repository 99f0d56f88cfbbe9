namespace Regatta.Protocol.Sessions;

/// <summary>
/// An entry in a <c>SessionToken</c>: the highest revision of one table that the client has seen. <c>History</c> and <c>Number</c>
/// distinguish the table from a recreated one of the same name.
/// </summary>
/// <param name="History">The history ID, a random ID generated when the leader site was first created.</param>
/// <param name="Number">
/// The number assigned to the table at its creation. Within one history ID, a recreated table gets a higher number. <c>NoIncarnation</c> if
/// the client knows the history ID but has not seen the table.
/// </param>
public readonly record struct SeenTable(Guid History, long Number, long Revision)
{
    /// <summary>The value of <c>Number</c> when the client has not seen the table yet. Real tables always have a higher number.</summary>
    public const long NoIncarnation = 0;

    /// <summary>A history break always makes a table's revision jump to at least this value.</summary>
    public const long LowestBreak = 100_000_000;

    /// <summary>
    /// Identifies the latest forced promotion in the history that the client has seen, as in <c>ResponseHeader.epoch</c>. A later promotion
    /// has a higher value. 0 if there was none, or if <c>Number</c> is <c>NoIncarnation</c>.
    /// </summary>
    public long Epoch { get; init; }

    /// <summary>Returns the newer of two entries for the same table name and history ID.</summary>
    /// <remarks>
    /// The later epoch wins. Within an epoch, the later incarnation (the higher <c>Number</c>) normally wins, even if its revision is
    /// lower, because Go Regatta restarts a recreated table at revision 0. After a history break, the higher revision wins, because a start
    /// from copied data directories can bring back an earlier incarnation.
    /// </remarks>
    internal static SeenTable Max(in SeenTable left, in SeenTable right) =>
        left.GetSortKey().CompareTo(right.GetSortKey()) >= 0 ? left : right;

    private (long, long, long, long) GetSortKey() => (Epoch, Revision >= LowestBreak ? Revision : 0, Number, Revision);
}
