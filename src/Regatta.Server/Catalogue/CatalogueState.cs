using System.Collections.Immutable;
using System.Text;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>A table's entry in the catalogue, the site's list of tables. This node has not necessarily opened the table.</summary>
/// <param name="ModRevision">
/// The catalogue revision that wrote the table's record; for a restored table, the revision that completed the restore.
/// </param>
internal sealed record CatalogueTable(string Name, long IncarnationNumber, long ModRevision, DateTimeOffset CreatedAt)
{
    private const string RestorePrefix = "restore/";

    /// <summary>
    /// The revision at which a restored, recreated or imported table starts. 0 for an ordinary new table, which starts empty at revision 0.
    /// </summary>
    public long FirstRevision { get; init; }

    /// <summary>
    /// The id of the table's Raft shard in Go Regatta (jamf/regatta), or 0 if the table is not replicated from there. Go Regatta assigns a
    /// higher id when a table is recreated or restored.
    /// </summary>
    public long GoShardId { get; init; }

    public TableImport? Import { get; init; }

    /// <summary>
    /// The Raft group of a table that this one has replaced, if a forced promotion has found no copy of this one. Otherwise 0. Until the
    /// leader site has chosen between the two, no node deletes the old table, and the new one accepts no writes. See
    /// docs/design/storage.md#a-promotion-during-a-restore.
    /// </summary>
    public long FallbackGroupId { get; init; }

    /// <summary>Null unless the table descends from a backup of another deployment.</summary>
    public TableLineage? Lineage { get; init; }

    public bool IsImporting => Import is { Finished: 0 };

    public long GroupId => CatalogueKeys.ToGroupId(IncarnationNumber);

    /// <summary>The table's name as clients see it, without the temporary prefix that it has during a restore.</summary>
    public string FinalName => Name.StartsWith(RestorePrefix, StringComparison.Ordinal) ? Name[RestorePrefix.Length..] : Name;

    /// <summary>
    /// Describes a table that is being restored, under the temporary name <c>restore/NAME</c>, which no real table can have.
    /// </summary>
    public static CatalogueTable FromRestore(PendingRestore restore) =>
        new(RestorePrefix + restore.Name, restore.IncarnationNumber, restore.Revision, default);

    public static CatalogueTable Decode(string name, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        TableRecord record = CatalogueRecordCodec.Decode<TableRecord>(value);
        return new CatalogueTable(
            name, record.Incarnation > 0 ? record.Incarnation : CatalogueKeys.IncarnationNumber(record.Epoch, header.CreateRevision),
            header.ModRevision, record.Created)
        {
            FirstRevision = record.First,
            GoShardId = record.GoShard,
            Import = record.Import,
            FallbackGroupId = record.Fallback,
            Lineage = record.Lineage,
        };
    }

    public byte[] Encode() => CatalogueRecordCodec.Encode(new TableRecord(
        CatalogueRecordCodec.CurrentFormat, Name, CreatedAt, IncarnationNumber, First: FirstRevision, GoShard: GoShardId, Import: Import,
        Fallback: FallbackGroupId)
    { Lineage = Lineage });
}

/// <summary>A table that is being restored from a backup. It already has a Raft group, but clients cannot use it yet.</summary>
/// <param name="Name">The name that the table gets when the restore completes.</param>
/// <param name="NodeId">The node that runs the restore.</param>
/// <param name="FirstRevision">See <see cref="CatalogueTable.FirstRevision"/>.</param>
internal sealed record PendingRestore(string Name, long IncarnationNumber, long NodeId, long FirstRevision)
{
    /// <summary>The import that fills the table, or null if the table is restored from a backup.</summary>
    public TableImport? Import { get; init; }

    /// <summary>The freeze of the table that this one replaces, or 0. The restore cannot complete once that freeze has ended.</summary>
    public long FreezeId { get; init; }

    public long Revision => CatalogueKeys.CreateRevisionOf(IncarnationNumber);

    public CatalogueTable Table => CatalogueTable.FromRestore(this);

    /// <summary>Whether the restore began before the epoch. It then cannot complete, and its <see cref="NodeId"/> means nothing.</summary>
    public bool IsBefore(SiteEpoch epoch) => CatalogueKeys.EpochOf(IncarnationNumber) < epoch.Number;
}

/// <param name="Tables">The existing tables, sorted by name.</param>
internal sealed record CatalogueState(
    long Revision, ImmutableArray<CatalogueTable> Tables, ImmutableArray<PendingRestore> Restores, ImmutableHashSet<long> DeletedGroupIds)
{
    /// <summary>All tables that need a Raft group on each node: the existing tables and those being restored.</summary>
    public ImmutableArray<CatalogueTable> TablesIncludingRestores => [.. Tables, .. Restores.Select(static restore => restore.Table)];

    /// <summary>Whether clients must not write to a table: it is being imported, or an import is about to replace it.</summary>
    public bool IsReadOnlyForImport(CatalogueTable table) =>
        table.IsImporting || Restores.Any(restore => restore.Import is not null && restore.Name == table.Name);

    public bool HasTable(string table) => Tables.Any(entry => entry.Name == table);

    /// <exception cref="InvalidDataException">
    /// This version of Regatta cannot decode a record or key. It is not skipped, because the node might then open or delete the wrong
    /// table.
    /// </exception>
    public static CatalogueState Read(ITableView view) => new(
        view.Revision,
        [.. view.ReadPrefix(CatalogueKeys.TablePrefix, DecodeTable)],
        ReadRestores(view),
        [.. view.ReadPrefix(CatalogueKeys.TombstonePrefix, DecodeDeletedGroupId)]);

    public static ImmutableArray<PendingRestore> ReadRestores(ITableView view) =>
        [.. view.ReadPrefix(CatalogueKeys.RestorePrefix, DecodeRestore)];

    /// <summary>Reads only the table and the pending restore with this name, and no tombstones.</summary>
    /// <exception cref="InvalidDataException">This version of Regatta cannot decode a record.</exception>
    public static CatalogueState ReadForTable(ITableView view, string name) => new(
        view.Revision,
        [.. view.ReadRange(KeyRange.Single(CatalogueKeys.TableKey(name)), DecodeTable)],
        [.. view.ReadRange(KeyRange.Single(CatalogueKeys.RestoreKey(name)), DecodeRestore)],
        DeletedGroupIds: []);

    private static CatalogueTable DecodeTable(ITableCursor cursor) =>
        CatalogueTable.Decode(CatalogueKeys.ParseTableName(cursor.Key), cursor.Header, cursor.Value);

    private static PendingRestore DecodeRestore(ITableCursor cursor)
    {
        RestoreRecord record = CatalogueRecordCodec.Decode<RestoreRecord>(cursor.Value);
        long incarnation = CatalogueKeys.IncarnationNumber(record.Epoch, cursor.Header.CreateRevision);
        return new PendingRestore(record.Name, incarnation, record.NodeId, record.First)
        { Import = record.Import, FreezeId = record.Freeze };
    }

    private static long DecodeDeletedGroupId(ITableCursor cursor)
    {
        if (!CatalogueKeys.TryParseGroupId(cursor.Key, out long groupId))
            throw new InvalidDataException($"the catalogue holds a tombstone that names no group: {Encoding.UTF8.GetString(cursor.Key)}");
        return groupId;
    }
}
