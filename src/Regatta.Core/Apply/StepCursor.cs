namespace Regatta.Core.Apply;

/// <summary>
/// Cursor over a <c>StepView</c>: merges the stored records with the pending writes, which take precedence, and skips deleted keys.
/// </summary>
internal sealed class StepCursor : ITableCursor
{
    private readonly ITableView _view;
    private readonly PendingWrites _pending;
    private readonly DeletedRanges _deleted;
    private readonly KeyRange _range;

    private ITableCursor _stored;
    private bool _hasStored;
    private int _position;

    /// <summary>The index in <c>_pending</c> of the next pending write in the scanned range, or -1 if none is left.</summary>
    private int _slot;

    /// <summary>True if the current record is a pending write, false if it comes from the store.</summary>
    private bool _onPending;
    private bool _started;

    public StepCursor(ITableView view, PendingWrites pending, DeletedRanges deleted, KeyRange range)
    {
        _view = view;
        _stored = view.Scan(range);
        _pending = pending;
        _deleted = deleted;
        _range = range;
        _position = pending.LowerBound(range.Start.Span);
        _slot = SlotInRange();
        MoveStored();
    }

    public ReadOnlySpan<byte> Key => _onPending ? _pending[_slot].Key.Span : _stored.Key;

    public RecordHeader Header => _onPending ? _pending[_slot].Header : _stored.Header;

    public ReadOnlySpan<byte> Value => _onPending ? _pending[_slot].Value.Span : _stored.Value;

    public bool MoveNext()
    {
        if (_started)
        {
            if (_onPending)
                MovePending();
            else
                MoveStored();
        }

        _started = true;
        while (_slot >= 0)
        {
            int order = _hasStored ? _pending[_slot].Key.Span.SequenceCompareTo(_stored.Key) : -1;
            if (order > 0)
                break;
            if (order == 0)
                MoveStored();
            if (_pending[_slot].Exists)
                return _onPending = true;
            MovePending();
        }

        _onPending = false;
        return _hasStored;
    }

    public void Dispose() => _stored.Dispose();

    /// <summary>Advances to the next stored record, skipping each deleted range with a single seek.</summary>
    private void MoveStored()
    {
        while (true)
        {
            _hasStored = _stored.MoveNext();
            if (!_hasStored || _deleted.IsEmpty || !_deleted.Covers(_stored.Key, out KeyRange gone))
                return;
            _hasStored = false;
            if (gone.Kind == KeyRangeKind.From)
                return;
            _stored.Dispose();
            _stored = _view.Scan(_range.StartingAt(gone.End));
        }
    }

    private void MovePending()
    {
        _position++;
        _slot = SlotInRange();
    }

    private int SlotInRange()
    {
        int slot = _pending.SlotAt(_position);
        return slot >= 0 && _range.Contains(_pending[slot].Key.Span) ? slot : -1;
    }
}
