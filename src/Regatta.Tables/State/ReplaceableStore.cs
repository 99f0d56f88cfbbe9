using Regatta.Core;
using Regatta.Storage.Stores;

namespace Regatta.Tables.State;

/// <summary>
/// Wraps a table's store so that a snapshot can replace it during reads. A call that finds the old store closed is retried on the new one.
/// Open views keep reading the old store. Only one thread may write to or replace the store; the other members are thread-safe.
/// </summary>
/// <param name="isDiskLow">
/// Returns whether disk space is low. If so, old values are not copied to the changelog, so that deletes do not add data. See
/// <see cref="ITableStore.SaveValuesBeforeRevision"/>.
/// </param>
internal sealed class ReplaceableStore(TableStore initial, Func<bool> isDiskLow) : ITableStore, IDisposable
{
    private volatile TableStore _current = initial;

    public TableStore Current => _current;

    public AppliedState Applied => _current.Applied;

    public ITableView LatestView => _current.LatestView;

    public long Revision => _current.Revision;

    public SiteEpoch Epoch => _current.Epoch;

    public long SaveValuesBeforeRevision => isDiskLow() ? 0 : _current.SaveValuesBeforeRevision;

    public bool KeepsHistory => _current.KeepsHistory;

    public long CompactRevision => _current.CompactRevision;

    public bool IsPendingDeleteOrReplace => _current.IsPendingDeleteOrReplace;

    public bool LacksHistory => _current.LacksHistory;

    public HistoryBreak Break => _current.Break;

    public StagedRevisionScheme RevisionScheme => _current.RevisionScheme;

    public IReadOnlyList<TableLease> ReadLeases(bool withKeys) => WithStore(store => store.ReadLeases(withKeys));

    public IReadOnlyList<ReadOnlyMemory<byte>> ReadLeaseKeys(long id) => WithStore(store => store.ReadLeaseKeys(id));

    public void ScanLeaseKeys(long id, Func<ReadOnlyMemory<byte>, ReadOnlyMemory<byte>> visit) => WithStore(store =>
    {
        store.ScanLeaseKeys(id, visit);
        return true;
    });

    public TableLease? ReadLease(long id) => WithStore(store => store.ReadLease(id));

    public int LeaseCount => _current.LeaseCount;

    public LeaseClock ReadLeaseClock() => WithStore(static store => store.ReadLeaseClock());

    public LeaseChangeTracker TrackLeaseChanges() => WithStore(static store => store.TrackLeaseChanges());

    public AppliedState LastApplied => Applied;

    public TableSizeCounter? SizeCounter => _current.SizeCounter;

    public ITableView StartCountingSize(TableSizeCounter counter) => WithStore(store => store.StartCountingSize(counter));

    public int CountLeases() => _current.CountLeases();

    public long CountLeaseKeys(long id) => _current.CountLeaseKeys(id);

    public bool IsAttached(long leaseId, ReadOnlySpan<byte> key) => _current.IsAttached(leaseId, key);

    public ITableBatch NewBatch() => _current.NewBatch();

    public void Write(ITableBatch batch, in AppliedState next) => _current.Write(batch, next);

    public PointReadResult Get(ReadOnlySpan<byte> key, bool withValue)
    {
        while (true)
        {
            TableStore store = _current;
            try
            {
                return store.Get(key, withValue);
            }
            catch (TableClosedException) when (store != _current)
            {
            }
        }
    }

    public ITableView OpenView() => WithStore(static store => store.OpenView());

    public ITableView? OpenViewAt(long revision) => WithStore(store => store.OpenViewAt(revision));

    public ChainHashLookup ReadChainHash(long revision) => WithStore(store => store.ReadChainHash(revision));

    public IChangeReader OpenChanges(long from, ChangeParts parts) => WithStore(store => store.OpenChanges(from, parts));

    public KeyVersions? ReadVersions(long revision, ReadOnlySpan<byte> key, long modRevision)
    {
        byte[] keyCopy = key.ToArray();
        return WithStore(store => store.ReadVersions(revision, keyCopy, modRevision));
    }

    public IReadOnlyList<RevisionTime> RevisionTimes => _current.RevisionTimes;

    /// <summary>
    /// Runs <paramref name="action"/> with the current store, and again with its replacement if the store was closed meanwhile.
    /// </summary>
    public T WithStore<T>(Func<TableStore, T> action)
    {
        while (true)
        {
            TableStore store = _current;
            try
            {
                return action(store);
            }
            catch (TableClosedException) when (store != _current)
            {
            }
        }
    }

    /// <returns>The old store, which stays open until its last reader has finished.</returns>
    public TableStore Replace(TableStore next)
    {
        TableStore oldStore = _current;
        _current = next;
        oldStore.Dispose();
        return oldStore;
    }

    public void Dispose() => _current.Dispose();
}
