using System.Buffers.Binary;

namespace Regatta.Core;

/// <summary>
/// A period during which one site is the leader site. It is like a Raft term, but for sites. In each table, the epoch begins at a specific
/// revision, after which only that site accepts writes. Later epochs compare as greater.
/// </summary>
/// <param name="Number">0 for the original leader site; increases with each change of the leader site.</param>
/// <param name="Site">Id of the site that leads; empty for the first epoch.</param>
/// <param name="PromotedBy">
/// Id of the site that started the epoch: the old leader site in a planned handover, <paramref name="Site"/> itself in a forced takeover.
/// </param>
public readonly record struct SiteEpoch(long Number, Guid Site, Guid PromotedBy) : IComparable<SiteEpoch>
{
    /// <summary>The highest result of <see cref="GetRank"/>.</summary>
    public const long MaxRank = (1L << 47) - 1;

    /// <summary>
    /// Whether the new leader site took over without a handover, and so might lack some writes of the former leader site.
    /// </summary>
    public bool IsForced => Number > 0 && PromotedBy == Site;

    /// <summary>
    /// The epoch as one number for clients to carry: <c>Number</c>, followed by the first 16 bits of <c>Site</c>. A later
    /// epoch has a higher rank, unless both parts are equal.
    /// </summary>
    public long GetRank()
    {
        Span<byte> site = stackalloc byte[16];
        Site.TryWriteBytes(site, bigEndian: true, out _);
        return (Number << 16) | BinaryPrimitives.ReadUInt16BigEndian(site);
    }

    public static bool operator <(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) < 0;

    public static bool operator >(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) > 0;

    public static bool operator <=(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) <= 0;

    public static bool operator >=(SiteEpoch left, SiteEpoch right) => left.CompareTo(right) >= 0;

    /// <summary>Creates a new id for a leader site that is being recovered from one node's disk.</summary>
    /// <remarks>
    /// Another site might have been promoted without that node knowing, so both sites could claim the same epoch number. The higher site id
    /// wins such a tie, and the promoted site should win it. The new id therefore sorts below ordinary, random site ids, and below the ids
    /// from earlier recoveries.
    /// </remarks>
    /// <param name="random">A random value that supplies the last eight bytes of the id.</param>
    public static Guid RecoveredSiteId(Guid random, DateTimeOffset now)
    {
        byte[] id = random.ToByteArray(bigEndian: true);
        BinaryPrimitives.WriteUInt64BigEndian(id, ~(uint)now.ToUnixTimeSeconds());
        return new Guid(id, bigEndian: true);
    }

    public int CompareTo(SiteEpoch other) =>
        (Number, Site, IsForced, PromotedBy).CompareTo((other.Number, other.Site, other.IsForced, other.PromotedBy));
}
