namespace Regatta.Core.Apply;

/// <summary>
/// Cursor over a <c>WriteOverlayView</c>: merges the stored records with the pending writes, which take precedence, and skips deleted keys.
/// </summary>
internal sealed class OverlayCursor : ITableCursor
{
    private readonly ITableView _view;
    private readonly PendingWrites _pending;
    private readonly PendingRangeDeletes _deletedRanges;
    private readonly KeyRange _range;

    private ITableCursor _storedCursor;
    private bool _hasStoredRecord;
    private int _pendingPosition;

    /// <summary>The index in <c>_pending</c> of the next pending write in the scanned range, or -1 if none is left.</summary>
    private int _pendingSlot;

    private bool _isOnPending;
    private bool _isStarted;

    public OverlayCursor(ITableView view, PendingWrites pending, PendingRangeDeletes deleted, KeyRange range)
    {
        _view = view;
        _storedCursor = view.Scan(range);
        _pending = pending;
        _deletedRanges = deleted;
        _range = range;
        _pendingPosition = pending.LowerBound(range.Start.Span);
        _pendingSlot = FindPendingSlotInRange();
        MoveStored();
    }

    public ReadOnlySpan<byte> Key => _isOnPending ? _pending[_pendingSlot].Key.Span : _storedCursor.Key;

    public RecordHeader Header => _isOnPending ? _pending[_pendingSlot].Header : _storedCursor.Header;

    public ReadOnlySpan<byte> Value => _isOnPending ? _pending[_pendingSlot].Value.Span : _storedCursor.Value;

    public bool MoveNext()
    {
        if (_isStarted)
        {
            if (_isOnPending)
                MovePending();
            else
                MoveStored();
        }

        _isStarted = true;
        while (_pendingSlot >= 0)
        {
            int order = _hasStoredRecord ? _pending[_pendingSlot].Key.Span.SequenceCompareTo(_storedCursor.Key) : -1;
            if (order > 0)
                break;
            if (order == 0)
                MoveStored();
            if (_pending[_pendingSlot].Exists)
                return _isOnPending = true;
            MovePending();
        }

        _isOnPending = false;
        return _hasStoredRecord;
    }

    public CursorStep Advance(bool isKeyOnly, out long bytes)
    {
        bool found = MoveNext();
        bytes = found ? Key.Length + (Header.SeparateValueBytes > 0 ? 0 : Value.Length) : 0;
        return found ? CursorStep.Record : CursorStep.End;
    }

    public void Dispose() => _storedCursor.Dispose();

    /// <summary>Advances to the next stored record, skipping each deleted range with a single seek.</summary>
    private void MoveStored()
    {
        while (true)
        {
            _hasStoredRecord = _storedCursor.MoveNext();
            if (!_hasStoredRecord || _deletedRanges.IsEmpty || !_deletedRanges.Covers(_storedCursor.Key, out KeyRange deletedRange))
                return;
            _hasStoredRecord = false;
            if (deletedRange.Kind == KeyRangeKind.From)
                return;
            _storedCursor.Dispose();
            _storedCursor = _view.Scan(_range.StartingAt(deletedRange.End));
        }
    }

    private void MovePending()
    {
        _pendingPosition++;
        _pendingSlot = FindPendingSlotInRange();
    }

    private int FindPendingSlotInRange()
    {
        int slot = _pending.SlotAt(_pendingPosition);
        return slot >= 0 && _range.Contains(_pending[slot].Key.Span) ? slot : -1;
    }
}
