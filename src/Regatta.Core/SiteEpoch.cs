namespace Regatta.Core;

/// <summary>
/// The period in which one site is the leader site and alone accepts writes; like a Raft term, but for sites. It begins at a revision of
/// each table, and the table's writes from there on come from that site. Later epochs compare as greater.
/// </summary>
/// <param name="Number">0: the first epoch, of the site that has founded the history. Grows with each change.</param>
/// <param name="Site">Id of the site that leads; empty for the first epoch.</param>
/// <param name="By">The site that began the epoch: the former leader site, or <paramref name="Site"/> if that was lost.</param>
public readonly record struct SiteEpoch(long Number, Guid Site, Guid By) : IComparable<SiteEpoch>
{
    /// <summary>The site has begun the epoch itself, perhaps without some writes of the former leader site.</summary>
    public bool IsForced => Number > 0 && By == Site;

    public static bool operator <(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) < 0;

    public static bool operator >(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) > 0;

    public static bool operator <=(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) <= 0;

    public static bool operator >=(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) >= 0;

    public int CompareTo(SiteEpoch other) => (Number, Site, IsForced, By).CompareTo((other.Number, other.Site, other.IsForced, other.By));
}
