namespace Regatta.Core.Queries;

/// <summary>
/// A view of a table at an earlier revision: unchanged records come from a current view, overwritten and deleted ones from the table's
/// history. Not thread-safe.
/// </summary>
/// <param name="currentView">A view at a later revision. It is disposed with this one.</param>
/// <param name="scanReplaced">
/// Opens a cursor over the old records in a key range, in key order. For each key, the cursor yields the first record that was overwritten
/// or deleted after <paramref name="revision"/>. It may include keys that were created after that revision; this view skips them.
/// </param>
public sealed class PastView(ITableView currentView, long revision, Func<KeyRange, ITableCursor> scanReplaced) : ITableView
{
    public long Revision => revision;

    public CancellationToken Closing => currentView.Closing;

    public TableKeyCountCache? KeyCountCache => revision <= currentView.Revision ? currentView.KeyCountCache : null;

    public bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        using ITableCursor cursor = Scan(KeyRange.Single(key.ToArray()));
        bool found = cursor.MoveNext();
        header = found ? cursor.Header : default;
        return found;
    }

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value)
    {
        using ITableCursor cursor = Scan(KeyRange.Single(key.ToArray()));
        bool found = cursor.MoveNext();
        (header, value) = found ? (cursor.Header, cursor.Value.ToArray()) : default;
        return found;
    }

    public ITableCursor Scan(KeyRange range) =>
        revision == currentView.Revision ? currentView.Scan(range) : new PastCursor(currentView.Scan(range), scanReplaced(range), revision);

    public void Dispose() => currentView.Dispose();

    /// <summary>
    /// Iterates over the records that existed at a past revision. It merges the current records with the overwritten and deleted ones in
    /// key order, and skips any that were written after that revision.
    /// </summary>
    private sealed class PastCursor(ITableCursor live, ITableCursor replaced, long revision) : ITableCursor
    {
        private bool _hasLiveRecord;
        private bool _hasReplacedRecord;
        private bool _isStarted;
        private bool _isOnReplaced;

        public ReadOnlySpan<byte> Key => ActiveCursor.Key;

        public RecordHeader Header => ActiveCursor.Header;

        public ReadOnlySpan<byte> Value => ActiveCursor.Value;

        private ITableCursor ActiveCursor => _isOnReplaced ? replaced : live;

        public bool MoveNext()
        {
            while (Step())
            {
                if (ActiveCursor.Header.ModRevision <= revision)
                    return true;
            }

            return false;
        }

        public bool MoveNextKey(out int bytes)
        {
            bytes = 0;
            if (!MoveNext())
                return false;
            // The value of a replaced record would have to be looked up in the changelog.
            bytes = Key.Length + (_isOnReplaced ? 0 : live.Value.Length);
            return true;
        }

        public void Dispose()
        {
            live.Dispose();
            replaced.Dispose();
        }

        /// <summary>
        /// Advances to the next key among both the current records and the old (overwritten or deleted) ones. If a key has both kinds of
        /// record, uses the old one.
        /// </summary>
        private bool Step()
        {
            if (!_isStarted || !_isOnReplaced)
                _hasLiveRecord = live.MoveNext();
            if (!_isStarted || _isOnReplaced)
                _hasReplacedRecord = replaced.MoveNext();
            _isStarted = true;
            int order = (_hasLiveRecord, _hasReplacedRecord) switch
            {
                (true, true) => live.Key.SequenceCompareTo(replaced.Key),
                (false, true) => 1,
                (_, false) => -1,
            };
            if (order == 0)
                _hasLiveRecord = live.MoveNext();
            _isOnReplaced = order >= 0;
            return _hasLiveRecord || _hasReplacedRecord;
        }
    }
}
