namespace Regatta.Core;

/// <summary>
/// Distinguishes tables that had the same name: a table that is deleted and created again is a new incarnation. Revisions are only
/// comparable within one incarnation.
/// </summary>
/// <param name="History">
/// The history id: a random id, generated when the first leader site is created and shared by its follower sites.
/// </param>
/// <param name="Number">
/// The revision of the catalogue, the internal table that lists all tables, at which this table was created. A recreated table therefore
/// has a higher number. The catalogue's own number is 0.
/// </param>
public readonly record struct Incarnation(Guid History, long Number)
{
    public override string ToString() => $"{History:N}/{Number}";
}
