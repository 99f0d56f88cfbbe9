using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Catalogue;

internal interface ICatalogueRecord
{
    int Format { get; }
}

/// <summary>The catalogue record of a table, stored at the key <c>table/NAME</c>.</summary>
/// <param name="Created">When the table was created, by the clock of the node that handled the request. For display only.</param>
/// <param name="Incarnation">Stored only for a restored table. If 0, it is derived from <c>Epoch</c> and the key's create revision.</param>
/// <param name="Epoch">The epoch in which the table was created.</param>
/// <param name="First">See <see cref="CatalogueTable.FirstRevision"/>.</param>
/// <param name="GoShard">See <see cref="CatalogueTable.GoShardId"/>.</param>
/// <param name="Import">The state of the table's import, or null if the table was not imported.</param>
/// <param name="Fallback">See <see cref="CatalogueTable.FallbackGroupId"/>.</param>
internal sealed record TableRecord(
    int Format, string Name, DateTimeOffset Created,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long Incarnation = 0,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long Epoch = 0,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long First = 0,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long GoShard = 0,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] TableImport? Import = null,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long Fallback = 0) : ICatalogueRecord
{
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public TableLineage? Lineage { get; init; }
}

/// <summary>Where an imported table comes from, and whether its import is finished.</summary>
/// <param name="Source">Identifies the store that the table is imported from.</param>
/// <param name="Finished">The last imported revision. 0 while the import is still running, during which clients cannot write.</param>
internal sealed record TableImport(string Source, long Finished);

/// <summary>
/// Records a deleted table's last revision, so that a new table with the same name can start at a higher one. Stored at the catalogue key
/// <c>deleted/NAME</c>.
/// </summary>
/// <param name="Revision">The table's last revision, as seen by the node that deleted it.</param>
internal sealed record DeletedRecord(int Format, long Revision) : ICatalogueRecord;

/// <summary>The catalogue record of a restore in progress, stored at the key <c>restore/NAME</c>.</summary>
/// <param name="NodeId">The node that runs the restore. If that node restarts, it aborts the restore.</param>
/// <param name="Epoch">The epoch in which the restore began.</param>
/// <param name="First">See <see cref="CatalogueTable.FirstRevision"/>.</param>
/// <param name="Import">The import that fills the table, or null if the table is restored from a backup.</param>
/// <param name="Freeze">See <see cref="PendingRestore.FreezeId"/>.</param>
internal sealed record RestoreRecord(
    int Format, string Name, long NodeId, DateTimeOffset Begun,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long Epoch = 0, long First = 0,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] TableImport? Import = null,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long Freeze = 0) : ICatalogueRecord;

/// <summary>The catalogue record that tells other sites how to reach a node.</summary>
/// <param name="SiteName">The name of the node's site, for display.</param>
/// <param name="Address">The URL that other sites connect to.</param>
/// <param name="Who">The common name in the node's certificate, or null if unknown.</param>
/// <param name="Groups">The organizations in the node's certificate, or null if unknown.</param>
internal sealed record SiteNodeRecord(
    int Format, Guid Site, long NodeId, string SiteName, string Address,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] string? Who = null,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)] string[]? Groups = null) : ICatalogueRecord
{
    /// <summary>
    /// The relay that stated <see cref="Who"/> and <see cref="Groups"/> without proof, or null if they come from the node's certificate.
    /// Such names never make a node trusted, whatever rights they get later.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public string? ClaimedBy { get; init; }

    /// <summary>False in a record of version 1.0.0-rc.1, which took a relay's word and set no <see cref="ClaimedBy"/>.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public bool IsChecked { get; init; }

    /// <summary>
    /// The node's <c>NodeDirectory.CopyId</c>. A catalogue that has it was written after the node's latest start from a copy.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public ulong CopyId { get; init; }

    /// <summary>The number of the epoch in which <see cref="CopyId"/> was first stored.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public long CopyIdEpoch { get; init; }

    /// <summary>The identity that decides whether the node has the right <c>promote</c>.</summary>
    [JsonIgnore]
    public Caller ProvenIdentity => ClaimedBy is null ? new Caller(Who ?? "", [.. Groups ?? []]) : Caller.Anonymous;

    /// <inheritdoc cref="GetDisplayName"/>
    [JsonIgnore]
    public string Name => GetDisplayName(Site, SiteName);

    /// <summary>Returns a site's display name: its configured name, or its id if the name was left at the default.</summary>
    public static string GetDisplayName(Guid site, string name) => name == ServerOptions.DefaultClusterName ? site.ToString("N") : name;
}

/// <summary>The catalogue record of a deleted table. It tells every node to remove the table's data.</summary>
/// <param name="Deleted">When the table was deleted, by the clock of the node that handled the request. For display only.</param>
/// <param name="ReplacedBy">If a restore replaced this table, the Raft group id of the restored table. Otherwise 0.</param>
/// <param name="First">See <see cref="CatalogueTable.FirstRevision"/>.</param>
internal sealed record TombstoneRecord(
    int Format, string Name, long GroupId, DateTimeOffset Deleted,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long ReplacedBy = 0,
    [property: JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)] long First = 0) : ICatalogueRecord
{
    /// <summary>When a replaced table was created. Null for a deleted table, and in the records of 1.0.0-rc.2.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public DateTimeOffset? Created { get; init; }

    /// <summary>The state of a replaced table's import. An unfinished one must keep the table read-only if it comes back.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public TableImport? Import { get; init; }

    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public TableLineage? Lineage { get; init; }

    [JsonIgnore]
    public CatalogueTable Table => new(Name, CatalogueKeys.ToIncarnationNumber(GroupId), ModRevision: 0, Created ?? Deleted)
    {
        FirstRevision = First,
        Import = Import,
        Lineage = Lineage,
    };
}

/// <summary>The records are few and small, so they are stored as JSON, which operators can read.</summary>
[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(TableRecord))]
[JsonSerializable(typeof(TombstoneRecord))]
[JsonSerializable(typeof(RestoreRecord))]
[JsonSerializable(typeof(FreezeRecord))]
[JsonSerializable(typeof(ReservedLocksRecord))]
[JsonSerializable(typeof(DeletedRecord))]
[JsonSerializable(typeof(RecoveryRecord))]
[JsonSerializable(typeof(SiteNodeRecord))]
internal sealed partial class CatalogueRecordCodec : JsonSerializerContext
{
    public const int CurrentFormat = 1;

    public static byte[] Encode(ICatalogueRecord record) => JsonSerializer.SerializeToUtf8Bytes(record, record.GetType(), Default);

    /// <returns>Null if the record is corrupt or has an unknown format.</returns>
    public static SiteNodeRecord? TryDecodeSiteNode(ReadOnlySpan<byte> json)
    {
        try
        {
            return Decode<SiteNodeRecord>(json);
        }
        catch (InvalidDataException)
        {
            return null;
        }
    }

    /// <exception cref="InvalidDataException">The record is corrupt or has an unknown format.</exception>
    public static T Decode<T>(ReadOnlySpan<byte> json)
        where T : class, ICatalogueRecord
    {
        try
        {
            T? record = (T?)JsonSerializer.Deserialize(json, typeof(T), Default);
            if (record is not { Format: CurrentFormat })
                throw new InvalidDataException($"the catalogue has a record of format {record?.Format} instead of {CurrentFormat}");
            return record;
        }
        catch (JsonException e)
        {
            throw new InvalidDataException("the catalogue has a record that cannot be read", e);
        }
    }
}
