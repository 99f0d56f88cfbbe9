using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>Makes tables refuse writes while they are replaced. Stored at the catalogue key <c>freeze/ID</c>.</summary>
/// <param name="NodeId">The node that renews the freeze, by writing this record again.</param>
/// <param name="Epoch">The epoch in which the freeze began.</param>
/// <param name="Groups">The Raft groups of the tables. A table that replaces one of them has another group, and so is not frozen.</param>
internal sealed record FreezeRecord(int Format, long Id, long NodeId, long Epoch, long[] Groups) : ICatalogueRecord;

/// <summary>The freezes in this node's copy of the catalogue. Thread-safe.</summary>
/// <remarks>
/// A freeze ends only when its record is deleted, and a table is switched only while that record exists. Both are transactions on the
/// catalogue, so a table that accepts writes again is never replaced. No clock is needed for that. See
/// docs/design/storage.md#restoring-or-replacing-a-table.
/// </remarks>
internal sealed class TableFreezes(TableCatalogue catalogue)
{
    private volatile CachedFreezes? _cache;

    /// <summary>Cheap enough for every write.</summary>
    public ImmutableArray<(FreezeRecord Record, long ModRevision)> All
    {
        get
        {
            CatalogueVersion version = catalogue.Version;
            CachedFreezes? parsed = _cache;
            if (parsed is null || parsed.Version != version)
                _cache = parsed = new CachedFreezes(version, catalogue.Read(ReadAll));
            return parsed.Freezes;
        }
    }

    public static TxnCommand CreateBeginCommand(FreezeRecord freeze) => new([], [Put(freeze)], []);

    /// <summary>The transaction fails if the freeze has ended.</summary>
    public static TxnCommand CreateRenewCommand(FreezeRecord freeze) => new([Exists(freeze.Id)], [Put(freeze)], []);

    public static TxnCommand CreateEndCommand(long id) => new([], [TableCatalogue.Delete(CatalogueKeys.FreezeKey(id))], []);

    /// <summary>The transaction fails if the freeze has been renewed since that revision.</summary>
    public static TxnCommand CreateExpireCommand(long id, long modRevision) =>
        CreateEndCommand(id) with { Compares = [TableCatalogue.ModRevisionEquals(CatalogueKeys.FreezeKey(id), modRevision)] };

    public static Compare Exists(long id) =>
        new(KeyRange.Single(CatalogueKeys.FreezeKey(id)), CompareOperator.Greater, CompareTarget.ModRevision, default, 0);

    public FreezeRecord? Find(long id) => All.FirstOrDefault(freeze => freeze.Record.Id == id).Record;

    /// <summary>Returns a freeze that covers the table, or null. Allocates nothing.</summary>
    public FreezeRecord? FindOfGroup(long groupId)
    {
        foreach ((FreezeRecord freeze, _) in All)
        {
            if (Array.IndexOf(freeze.Groups, groupId) >= 0)
                return freeze;
        }

        return null;
    }

    private static ImmutableArray<(FreezeRecord, long)> ReadAll(ITableView view) =>
    [
        .. view.ReadPrefix(
            CatalogueKeys.FreezePrefix,
            static cursor => (CatalogueRecordCodec.Decode<FreezeRecord>(cursor.Value), cursor.Header.ModRevision)),
    ];

    private static TxnOp.Put Put(FreezeRecord freeze) =>
        new(CatalogueKeys.FreezeKey(freeze.Id), CatalogueRecordCodec.Encode(freeze), WantPrevious: false);

    private sealed record CachedFreezes(CatalogueVersion Version, ImmutableArray<(FreezeRecord, long)> Freezes);
}
