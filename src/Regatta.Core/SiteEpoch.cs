using System.Buffers.Binary;

namespace Regatta.Core;

/// <summary>
/// The period in which one site is the leader site and alone accepts writes; like a Raft term, but for sites. It begins at a revision of
/// each table, and the table's writes from there on come from that site. Later epochs compare as greater.
/// </summary>
/// <param name="Number">0 for the original leader site; increases with each change of the leader site.</param>
/// <param name="Site">Id of the site that leads; empty for the first epoch.</param>
/// <param name="By">
/// Id of the site that started the epoch: the old leader site in a planned handover, <paramref name="Site"/> itself in a forced takeover.
/// </param>
public readonly record struct SiteEpoch(long Number, Guid Site, Guid By) : IComparable<SiteEpoch>
{
    /// <summary>
    /// Whether the new leader site took over without a handover, and so might lack some writes of the former leader site.
    /// </summary>
    public bool IsForced => Number > 0 && By == Site;

    public static bool operator <(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) < 0;

    public static bool operator >(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) > 0;

    public static bool operator <=(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) <= 0;

    public static bool operator >=(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) >= 0;

    /// <summary>
    /// Creates the id for a leader site that is recovered from one disk. The id sorts below random ids and the ids of earlier recoveries.
    /// So if the disk missed a promotion with the same epoch number, that promotion wins the tie.
    /// </summary>
    /// <param name="random">Supplies the last eight bytes.</param>
    public static Guid RecoveredSiteId(Guid random, DateTimeOffset now)
    {
        byte[] id = random.ToByteArray(bigEndian: true);
        BinaryPrimitives.WriteUInt64BigEndian(id, ~(uint)now.ToUnixTimeSeconds());
        return new Guid(id, bigEndian: true);
    }

    public int CompareTo(SiteEpoch other) => (Number, Site, IsForced, By).CompareTo((other.Number, other.Site, other.IsForced, other.By));
}
