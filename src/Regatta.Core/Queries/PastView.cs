namespace Regatta.Core.Queries;

/// <summary>
/// A view of a table at an earlier revision: unchanged records come from a current view, overwritten and deleted ones from the table's
/// history. Not thread-safe.
/// </summary>
/// <param name="currentView">A view at a later revision. It is disposed with this one.</param>
/// <param name="scanReplaced">
/// Opens a cursor over the old records in a key range, in key order. For each key, the cursor yields the first record that was overwritten
/// or deleted after <paramref name="revision"/>. It may include keys that were created after that revision; this view skips them. It
/// may report other keys as <see cref="CursorStep.Skipped"/>.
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
        private CursorStep _liveStep;
        private CursorStep _replacedStep;
        private bool _isLiveDue = true;
        private bool _isReplacedDue = true;
        private bool _isOnReplaced;

        public ReadOnlySpan<byte> Key => ActiveCursor.Key;

        public RecordHeader Header => ActiveCursor.Header;

        public ReadOnlySpan<byte> Value => ActiveCursor.Value;

        private ITableCursor ActiveCursor => _isOnReplaced ? replaced : live;

        public bool MoveNext()
        {
            CursorStep step;
            do
                step = Advance(isKeyOnly: false, out _);
            while (step == CursorStep.Skipped);
            return step == CursorStep.Record;
        }

        /// <summary>Advances to the next key of either cursor. If a key has both a current and an old record, uses the old one.</summary>
        public CursorStep Advance(bool isKeyOnly, out long bytes)
        {
            (long liveBytes, long replacedBytes) = (0, 0);
            if (_isLiveDue)
                _liveStep = live.Advance(isKeyOnly: false, out liveBytes);
            if (_isReplacedDue)
                _replacedStep = replaced.Advance(isKeyOnly: false, out replacedBytes);
            bytes = liveBytes + replacedBytes;
            if (_liveStep == CursorStep.End && _replacedStep == CursorStep.End)
                return CursorStep.End;

            int order = (_liveStep, _replacedStep) switch
            {
                (CursorStep.End, _) => 1,
                (_, CursorStep.End) => -1,
                _ => live.Key.SequenceCompareTo(replaced.Key),
            };
            (_isLiveDue, _isReplacedDue) = (order <= 0, order >= 0);
            _isOnReplaced = order > 0 || (order == 0 && _replacedStep == CursorStep.Record);
            bool hasRecord = !_isOnReplaced || _replacedStep == CursorStep.Record;
            return hasRecord && Header.ModRevision <= revision ? CursorStep.Record : CursorStep.Skipped;
        }

        public void Dispose()
        {
            live.Dispose();
            replaced.Dispose();
        }
    }
}
