using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part reads keys, and opens views at the latest and at past revisions.
public sealed partial class TableStore
{
    public PointReadResult Get(ReadOnlySpan<byte> key, bool withValue)
    {
        using DatabasePin pin = _database.Pin();
        if (!withValue) return GetUncached(key, withValue);
        AppliedStateBox state = _applied;
        if (_pointReads.Find(state, Volatile.Read(ref _pendingRevision), key) is { } cachedRead) return cachedRead;
        PointReadResult read = GetUncached(key, withValue);
        _pointReads.Offer(state, key, read);
        return read;
    }

    private PointReadResult GetUncached(ReadOnlySpan<byte> key, bool withValue)
    {
        long published = Volatile.Read(ref _publishedRevision);
        using (PinnedValue record = _database.Get(Family.Data, _database.PointReadOptions, key))
        {
            // A concurrent write may have changed the key after we read `published`. The result therefore reports the higher of `published`
            // and the key's mod revision.
            if (record.Found)
            {
                RecordHeader header = ValueRecord.Decode(record.Bytes, key, Directory, out ReadOnlySpan<byte> value);
                long revision = Math.Max(published, header.ModRevision);
                if (!withValue || header.SeparateValueBytes == 0)
                    return new PointReadResult(revision, true, header, withValue ? TableView.Copy(value) : default);

                // The value can have been replaced and deleted since.
                using SeparateValue separate = new(_database, _database.PointReadOptions, key, header.ModRevision);
                return separate.Found ? new(revision, true, header, TableView.Copy(separate.Bytes)) : GetFromSnapshot(key, withValue);
            }
        }

        // The key was not found. If a write ran concurrently, it might just have deleted the key, so we cannot tell at which revision the
        // key was absent. In that case, read again from a snapshot.
        if (Volatile.Read(ref _pendingRevision) == published)
            return new PointReadResult(published, false, default, default);
        return GetFromSnapshot(key, withValue);
    }

    private PointReadResult GetFromSnapshot(ReadOnlySpan<byte> key, bool withValue)
    {
        using ITableView view = OpenView();
        if (!withValue) return new PointReadResult(view.Revision, view.TryGetHeader(key, out RecordHeader keyHeader), keyHeader, default);
        bool found = view.TryGet(key, out RecordHeader header, out ReadOnlyMemory<byte> value);
        return new PointReadResult(view.Revision, found, header, value);
    }

    public ITableView OpenView()
    {
        using DatabasePin pin = _database.Pin();
        long published = Volatile.Read(ref _publishedRevision);
        var view = new SnapshotView(_database) { KeyCountCache = _keyCountCache };
        try
        {
            // If no write ran concurrently, the snapshot is at revision `published`. Otherwise, look up the revision in the snapshot
            // itself.
            view.SetRevision(Volatile.Read(ref _pendingRevision) == published ? published : view.ReadStoredRevision());
            return view;
        }
        catch
        {
            view.Dispose();
            throw;
        }
    }

    public ITableView StartCountingSize(TableSizeCounter counter)
    {
        lock (_writeLock)
        {
            _sizeCounter = counter;
            return OpenView();
        }
    }

    public ITableView? OpenViewAt(long revision)
    {
        long storedRevision = RevisionScheme.ToStoredRevision(revision);
        if (storedRevision < OldestReadableRevision) return null;
        var view = (TableView)OpenView();
        // Check again: a concurrent compaction might have deleted the revision's history before the view was opened.
        if (storedRevision < OldestReadableRevision)
        {
            view.Dispose();
            return null;
        }

        PreviousValueLookup values = new(() => this);
        return new PastView(view, revision, range => view.ScanReplaced(range, revision, values));
    }

    /// <summary>The oldest revision at which the table can be read.</summary>
    /// <remarks>
    /// Once the changelog has been compacted, only about its newer half is readable (from <c>SaveValuesBeforeRevision</c> on). A read in
    /// the older half could need a value that was written much earlier, in a changelog record that is now gone.
    /// </remarks>
    private long OldestReadableRevision =>
        Math.Max(_history.StartRevision, _changelog.FloorRevision <= 1 ? 0 : Math.Min(SaveValuesBeforeRevision, Revision));
}
