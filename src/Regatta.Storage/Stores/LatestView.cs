using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Lets the table's writer read the newest state without a RocksDB snapshot. Each read takes its own reference on the database, so the
/// store can be closed safely.
/// </summary>
internal sealed class LatestView(TableDatabase database, TableStore store) : TableView(database)
{
    public override long Revision => store.Revision;

    protected override nint ReadOptions => Database.PointReadOptions;

    /// <summary>Does nothing, because the store owns this view.</summary>
    public override void Dispose() { }

    protected override void PinDatabase() => Database.AddReference();

    protected override void UnpinDatabase() => Database.DangerousRelease();

    protected override void Release() { }
}
