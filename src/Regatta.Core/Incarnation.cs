namespace Regatta.Core;

/// <summary>
/// Distinguishes tables that had the same name: a table that is deleted and created again is a new incarnation. Revisions are only
/// comparable within one incarnation.
/// </summary>
/// <param name="History">Random id of the site's history, generated when the leader site is created.</param>
/// <param name="Number">Catalogue revision that created this table; increases with every recreation. 0 for the catalogue itself.</param>
public readonly record struct Incarnation(Guid History, long Number)
{
    public override string ToString() => $"{History:N}/{Number}";
}
