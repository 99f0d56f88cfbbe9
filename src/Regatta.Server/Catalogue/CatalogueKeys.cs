using System.Buffers.Text;
using System.Globalization;
using System.Text;
using Regatta.Tables.Site;

namespace Regatta.Server.Catalogue;

/// <summary>Defines the keys of the catalogue, and how tables and their Raft groups are numbered.</summary>
/// <remarks>
/// <para><c>table/NAME</c> describes an existing table.</para>
/// <para>
/// <c>tombstone/GROUP</c> tells every node to remove the data of a deleted table. Tombstones never expire, because a node can be offline
/// for any length of time.
/// </para>
/// <para><c>restore/NAME</c> describes a table that is being restored from a backup as NAME.</para>
/// <para><c>site/SITE/NODE</c> holds a node's address.</para>
/// <para><c>deleted/NAME</c> holds the last revision of a deleted table.</para>
/// <para><c>recovery</c> exists if a leader site has ever been lost.</para>
/// <para><c>witnesses</c> lists the witness sites.</para>
/// </remarks>
internal static class CatalogueKeys
{
    /// <summary>The catalogue's own Raft group.</summary>
    public const long CatalogueGroup = SiteMembership.CatalogueGroup;

    /// <summary>The catalogue's incarnation number. It is constant, because the catalogue is never deleted and recreated.</summary>
    public const long CatalogueIncarnation = 0;

    // The Raft group ids of tables start above this value, as they do in Go Regatta. Lower ids are reserved for system groups.
    private const long FirstTableGroup = 10_000;

    // The low bits of a table's incarnation number hold the catalogue revision that created the table. The high bits hold the site epoch.
    private const int RevisionBits = 32;

    public static ReadOnlyMemory<byte> Tables { get; } = "table/"u8.ToArray();

    public static ReadOnlyMemory<byte> TablesEnd { get; } = "table0"u8.ToArray();

    public static ReadOnlyMemory<byte> Tombstones { get; } = "tombstone/"u8.ToArray();

    public static ReadOnlyMemory<byte> TombstonesEnd { get; } = "tombstone0"u8.ToArray();

    public static ReadOnlyMemory<byte> Restores { get; } = "restore/"u8.ToArray();

    public static ReadOnlyMemory<byte> RestoresEnd { get; } = "restore0"u8.ToArray();

    public static ReadOnlyMemory<byte> Sites { get; } = "site/"u8.ToArray();

    public static ReadOnlyMemory<byte> SitesEnd { get; } = "site0"u8.ToArray();

    public static ReadOnlyMemory<byte> Recovery { get; } = "recovery"u8.ToArray();

    public static ReadOnlyMemory<byte> Witnesses { get; } = "witnesses"u8.ToArray();

    public static byte[] Deleted(string name) => Encoding.UTF8.GetBytes("deleted/" + name);

    public static byte[] SiteNode(Guid site, long nodeId) =>
        Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"site/{site:N}/{nodeId}"));

    public static byte[] Restore(string name) => Encoding.UTF8.GetBytes("restore/" + name);

    public static byte[] Table(string name) => Encoding.UTF8.GetBytes("table/" + name);

    public static byte[] Tombstone(long groupId) =>
        Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"tombstone/{groupId}"));

    public static string TableName(ReadOnlySpan<byte> key) => Encoding.UTF8.GetString(key[Tables.Length..]);

    public static bool TryGroup(ReadOnlySpan<byte> tombstone, out long groupId) =>
        Utf8Parser.TryParse(tombstone[Tombstones.Length..], out groupId, out int read) && read == tombstone.Length - Tombstones.Length;

    /// <summary>
    /// Computes a table's incarnation number, which identifies it uniquely. A catalogue revision creates at most one table, but revisions
    /// can repeat after a leader site is lost. The number therefore combines the revision with the epoch.
    /// </summary>
    /// <param name="epoch">The epoch in which the table was created.</param>
    public static long NumberOf(long epoch, long createRevision) => (epoch << RevisionBits) | createRevision;

    public static long GroupOf(long number) => FirstTableGroup + number;

    /// <summary>Converts a Raft group id to its table's incarnation number.</summary>
    public static long NumberIn(long groupId) => groupId - FirstTableGroup;

    /// <summary>Given a table's incarnation number, returns the catalogue revision that created the table.</summary>
    public static long RevisionOf(long number) => number & ((1L << RevisionBits) - 1);

    /// <summary>Given a table's incarnation number, returns the epoch in which the table was created.</summary>
    public static long EpochOf(long number) => number >> RevisionBits;
}
