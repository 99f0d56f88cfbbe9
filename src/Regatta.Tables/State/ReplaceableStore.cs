using Regatta.Core;
using Regatta.Storage.Stores;

namespace Regatta.Tables.State;

/// <summary>
/// Wraps a table's store so that a snapshot can replace it during reads. A call that finds the old store closed is retried on the new one.
/// Open views keep reading the old store. Only one thread may write to or replace the store; the other members are thread-safe.
/// </summary>
/// <param name="isDiskLow">
/// Returns whether disk space is low. If so, old values are not copied to the changelog, so that deletes do not add data. See
/// <see cref="ITableStore.SavesBefore"/>.
/// </param>
internal sealed class ReplaceableStore(TableStore first, Func<bool> isDiskLow) : ITableStore, IDisposable
{
    private volatile TableStore _current = first;

    public TableStore Current => _current;

    public AppliedState Applied => _current.Applied;

    public ITableView Latest => _current.Latest;

    public long Revision => _current.Revision;

    public SiteEpoch Epoch => _current.Epoch;

    public long SavesBefore => isDiskLow() ? 0 : _current.SavesBefore;

    public bool KeepsHistory => _current.KeepsHistory;

    public long Compacted => _current.Compacted;

    public bool IsRetiring => _current.IsRetiring;

    public HistoryBreak Break => _current.Break;

    public Staging Staging => _current.Staging;

    public IReadOnlyList<TableLease> ReadLeases(bool withKeys) => Use(store => store.ReadLeases(withKeys));

    public IReadOnlyList<ReadOnlyMemory<byte>> ReadLeaseKeys(long id) => Use(store => store.ReadLeaseKeys(id));

    public long LeaseChanges => _current.LeaseChanges;

    public SizeCounter? Size => _current.Size;

    public ITableView StartCounting(SizeCounter counter) => Use(store => store.StartCounting(counter));

    public ITableBatch NewBatch() => _current.NewBatch();

    public void Write(ITableBatch batch, in AppliedState next) => _current.Write(batch, next);

    public PointRead Get(ReadOnlySpan<byte> key, bool withValue)
    {
        while (true)
        {
            TableStore seen = _current;
            try
            {
                return seen.Get(key, withValue);
            }
            catch (TableClosedException) when (seen != _current)
            {
                // The store was replaced during the call; retry with the new one.
            }
        }
    }

    public ITableView OpenView() => Use(static store => store.OpenView());

    public ITableView? OpenPast(long revision) => Use(store => store.OpenPast(revision));

    public ChainRead ReadChain(long revision) => Use(store => store.ReadChain(revision));

    public IChangeReader OpenChanges(long from, ChangeParts parts) => Use(store => store.OpenChanges(from, parts));

    public IReadOnlyList<RevisionTime> Times => _current.Times;

    /// <summary>
    /// Runs <paramref name="use"/> with the current store, and again with its replacement if the store was closed meanwhile.
    /// </summary>
    public T Use<T>(Func<TableStore, T> use)
    {
        while (true)
        {
            TableStore seen = _current;
            try
            {
                return use(seen);
            }
            catch (TableClosedException) when (seen != _current)
            {
                // The store was replaced during the call; retry with the new one.
            }
        }
    }

    /// <summary>Switches to the given store and disposes the old one.</summary>
    /// <returns>The old store, which stays open until its last reader has finished.</returns>
    public TableStore Replace(TableStore next)
    {
        TableStore former = _current;
        _current = next;
        former.Dispose();
        return former;
    }

    public void Dispose() => _current.Dispose();
}
