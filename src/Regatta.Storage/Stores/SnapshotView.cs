using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Stores;

/// <summary>
/// A read-only view of a table at one revision, backed by a RocksDB snapshot. Keeps the database open until it is disposed, even if the
/// store is closed meanwhile.
/// </summary>
internal sealed class SnapshotView : TableView, ITableView
{
    private readonly nint _readOptions;
    private long _revision;

    /// <summary>
    /// Takes a RocksDB snapshot. The caller must set the view's revision with <see cref="SetRevision"/> before the view is used.
    /// </summary>
    internal SnapshotView(TableDatabase database) : base(database)
    {
        database.AddReference();
        Snapshot = database.NewSnapshot();
        _readOptions = rocksdb_readoptions_create();
        rocksdb_readoptions_set_snapshot(_readOptions, Snapshot);
    }

    public override long Revision => _revision;

    public TableKeyCountCache? KeyCountCache { get; init; }

    internal override nint Snapshot { get; }

    protected override nint ReadOptions => _readOptions;

    public ReadOnlyMemory<byte> GetHiddenRecord(long id)
    {
        ThrowIfReleased();
        using PinnedValue record = Database.Get(Family.Meta, _readOptions, MetaRecord.HiddenKey(id));
        return record.Found ? Copy(MetaRecord.DecodeHidden(id, record.Bytes, Database.Directory)) : default;
    }

    public override void Dispose() => ReleaseWhenUnused();

    internal void SetRevision(long revision) => _revision = revision;

    internal long ReadStoredRevision() => AppliedStateStorage.Read(Database, _readOptions).Revision;

    // Pinning needs no reference counting, because this view keeps the database open for its whole lifetime.
    protected override void PinDatabase() => ThrowIfReleased();

    protected override void UnpinDatabase() { }

    protected override void Release()
    {
        rocksdb_readoptions_destroy(_readOptions);
        Database.ReleaseSnapshot(Snapshot);
        Database.DangerousRelease();
    }
}
