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
/// <para><c>retiring/GROUP</c> has no value. See <see cref="RetirementMarks"/>.</para>
/// <para><c>freeze/ID</c> lists tables that refuse writes while they are replaced. See <see cref="TableFreezes"/>.</para>
/// <para><c>locks/GROUP</c> lists the locks that a table does not grant yet. See <see cref="LockReservation"/>.</para>
/// <para><c>site/SITE/NODE</c> holds a node's address.</para>
/// <para><c>deleted/NAME</c> holds the last revision of a deleted table.</para>
/// <para><c>recovery</c> exists if a leader site has ever been lost.</para>
/// <para><c>witnesses</c> lists the witness sites.</para>
/// </remarks>
internal static class CatalogueKeys
{
    public const long CatalogueGroupId = SiteMembership.CatalogueGroupId;

    /// <summary>The catalogue's incarnation number. It is constant, because the catalogue is never deleted and recreated.</summary>
    public const long CatalogueIncarnation = 0;

    // The Raft group ids of tables start above this value, as they do in Go Regatta. Lower ids are reserved for system groups.
    private const long TableGroupIdBase = 10_000;

    // The low bits of a table's incarnation number hold the catalogue revision that created the table. The high bits hold the site epoch.
    private const int IncarnationRevisionBits = 32;

    public static ReadOnlyMemory<byte> TablePrefix { get; } = "table/"u8.ToArray();

    public static ReadOnlyMemory<byte> TombstonePrefix { get; } = "tombstone/"u8.ToArray();

    public static ReadOnlyMemory<byte> RestorePrefix { get; } = "restore/"u8.ToArray();

    public static ReadOnlyMemory<byte> FreezePrefix { get; } = "freeze/"u8.ToArray();

    public static ReadOnlyMemory<byte> ReservedLocksPrefix { get; } = "locks/"u8.ToArray();

    public static ReadOnlyMemory<byte> SiteNodePrefix { get; } = "site/"u8.ToArray();

    public static ReadOnlyMemory<byte> RecoveryKey { get; } = "recovery"u8.ToArray();

    public static ReadOnlyMemory<byte> WitnessesKey { get; } = "witnesses"u8.ToArray();

    public static byte[] DeletedTableKey(string name) => Encoding.UTF8.GetBytes("deleted/" + name);

    public static byte[] SiteNodeKey(Guid site, long nodeId) =>
        Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"site/{site:N}/{nodeId}"));

    public static byte[] RestoreKey(string name) => Encoding.UTF8.GetBytes("restore/" + name);

    public static byte[] TableKey(string name) => Encoding.UTF8.GetBytes("table/" + name);

    public static byte[] TombstoneKey(long groupId) =>
        Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"tombstone/{groupId}"));

    public static byte[] RetiringKey(long groupId) =>
        Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"retiring/{groupId}"));

    public static byte[] FreezeKey(long id) => Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"freeze/{id}"));

    public static byte[] ReservedLocksKey(long groupId) =>
        Encoding.UTF8.GetBytes(string.Create(CultureInfo.InvariantCulture, $"locks/{groupId}"));

    public static string ParseTableName(ReadOnlySpan<byte> key) => Encoding.UTF8.GetString(key[TablePrefix.Length..]);

    public static bool TryParseGroupId(ReadOnlySpan<byte> tombstone, out long groupId) =>
        Utf8Parser.TryParse(tombstone[TombstonePrefix.Length..], out groupId, out int consumed)
        && consumed == tombstone.Length - TombstonePrefix.Length;

    /// <summary>
    /// Computes a table's incarnation number, which identifies it uniquely. A catalogue revision creates at most one table, but revisions
    /// can repeat after a leader site is lost. The number therefore combines the revision with the epoch.
    /// </summary>
    /// <param name="epoch">The epoch in which the table was created.</param>
    public static long IncarnationNumber(long epoch, long createRevision) => (epoch << IncarnationRevisionBits) | createRevision;

    public static long ToGroupId(long incarnation) => TableGroupIdBase + incarnation;

    public static long ToIncarnationNumber(long groupId) => groupId - TableGroupIdBase;

    public static long CreateRevisionOf(long incarnation) => incarnation & ((1L << IncarnationRevisionBits) - 1);

    public static long EpochOf(long incarnation) => incarnation >> IncarnationRevisionBits;
}
