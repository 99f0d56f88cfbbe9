namespace Regatta.Protocol.Sessions;

/// <summary>
/// One table's entry in a <c>SessionToken</c>: the highest revision that the client has seen, and the table's incarnation (which tells it
/// from a re-created table of the same name).
/// </summary>
/// <param name="History">The history id of the leader site.</param>
/// <param name="Number">
/// The incarnation's number; within one history a newer incarnation has a larger one. <see cref="NoIncarnation"/>: the history is known,
/// but no incarnation was seen.
/// </param>
public readonly record struct SeenTable(Guid History, long Number, long Revision)
{
    /// <summary>Smaller than the number of any table.</summary>
    public const long NoIncarnation = 0;

    /// <summary>The newer one of two with the same history and name.</summary>
    internal static SeenTable Later(in SeenTable one, in SeenTable other) =>
        (one.Number, one.Revision).CompareTo((other.Number, other.Revision)) >= 0 ? one : other;
}
