namespace Regatta.Core;

/// <summary>
/// Distinguishes tables that had the same name: a table that is deleted and created again is a new incarnation. Revisions are only
/// comparable within one incarnation.
/// </summary>
/// <param name="History">
/// A random id that is generated when the first leader site is created. All of its follower sites share the id.
/// </param>
/// <param name="Number">
/// The catalogue revision at which this table was created, so a recreated table has a higher number. It is 0 for the catalogue itself.
/// </param>
public readonly record struct Incarnation(Guid History, long Number)
{
    public override string ToString() => $"{History:N}/{Number}";
}
