using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>The reserved locks of a table that has replaced another. Stored at the catalogue key <c>locks/GROUP</c>.</summary>
internal sealed record ReservedLocksRecord(int Format, long GroupId, LockReservation[] Reservations) : ICatalogueRecord;

/// <summary>A <see cref="ReservedLocksRecord"/> as it was read from the catalogue.</summary>
internal sealed record ReservedLocks(long GroupId, long ModRevision, LockReservation[] Reservations)
{
    /// <summary>Stores other reservations instead. The transaction fails if the record has changed since it was read.</summary>
    public TxnCommand CreateUpdateCommand(IEnumerable<LockReservation> remaining) => new(
        [TableCatalogue.ModRevisionEquals(CatalogueKeys.ReservedLocksKey(GroupId), ModRevision)],
        [LockReservations.CreateWrite(GroupId, [.. remaining])], []);
}

/// <summary>The lock reservations in this node's copy of the catalogue. Thread-safe.</summary>
internal sealed class LockReservations(TableCatalogue catalogue)
{
    private volatile CachedReservations? _cache;

    /// <summary>By Raft group id.</summary>
    public IReadOnlyDictionary<long, ReservedLocks> ByGroup
    {
        get
        {
            CatalogueVersion version = catalogue.Version;
            CachedReservations? parsed = _cache;
            if (parsed is null || parsed.Version != version)
                _cache = parsed = new CachedReservations(version, catalogue.Read(ReadAll));
            return parsed.ByGroup;
        }
    }

    public static TxnOp CreateWrite(long groupId, LockReservation[] reservations)
    {
        byte[] key = CatalogueKeys.ReservedLocksKey(groupId);
        if (reservations.Length == 0)
            return TableCatalogue.Delete(key);
        ReservedLocksRecord record = new(CatalogueRecordCodec.CurrentFormat, groupId, reservations);
        return new TxnOp.Put(key, CatalogueRecordCodec.Encode(record), WantPrevious: false);
    }

    private static Dictionary<long, ReservedLocks> ReadAll(ITableView view) =>
        view.ReadPrefix(CatalogueKeys.ReservedLocksPrefix, Decode).ToDictionary(static locks => locks.GroupId);

    private static ReservedLocks Decode(ITableCursor cursor)
    {
        ReservedLocksRecord record = CatalogueRecordCodec.Decode<ReservedLocksRecord>(cursor.Value);
        return new ReservedLocks(record.GroupId, cursor.Header.ModRevision, record.Reservations);
    }

    private sealed record CachedReservations(CatalogueVersion Version, Dictionary<long, ReservedLocks> ByGroup);
}
