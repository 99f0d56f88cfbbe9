namespace Regatta.Core.Apply;

/// <summary>
/// The view of the table that commands read while they are applied. It overlays the stored state with all pending writes, including those
/// of the current command. The overlay is needed because the store's write batch cannot be read.
/// </summary>
internal sealed class WriteOverlayView : ITableView
{
    private readonly PendingWrites _pending = new();
    private readonly PendingRangeDeletes _deletedRanges = new();
    private readonly RecordHeaderCache _headerCache = new();
    private ITableView? _storedView;

    public long Revision { get; set; }

    private ITableView StoredView => _storedView ?? throw new InvalidOperationException("No step is being applied.");

    public void Begin(ITableView stored) => _storedView = stored;

    /// <summary>Call this after the pending writes have reached the store.</summary>
    public void CacheWrittenHeaders()
    {
        if (!_deletedRanges.IsEmpty)
            _headerCache.Clear();
        for (int slot = 0; slot < _pending.Count; slot++)
        {
            ref PendingRecord record = ref _pending[slot];
            if (record.Exists)
                _headerCache.Put(record.Key.Span, record.Header);
            else
                _headerCache.Remove(record.Key.Span);
        }
    }

    /// <summary>Discards the pending writes, whether or not they were written to the store.</summary>
    public void DiscardPendingWrites()
    {
        _pending.Clear();
        _deletedRanges.Clear();
        _storedView = null;
    }

    /// <param name="lease">The key's new lease, or 0 for none.</param>
    /// <param name="replaced">The header of the overwritten record, or default if the key is new.</param>
    public RecordHeader Put(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value, long lease, bool isSeparate, out RecordHeader replaced)
    {
        int slot = _pending.GetOrAddSlot(key, out bool isPending);
        ref PendingRecord record = ref _pending[slot];
        bool exists = isPending ? record.Exists : TryGetStoredHeader(key.Span, out record.Header);
        replaced = exists ? record.Header : default;
        record.Header = new RecordHeader(exists ? replaced.CreateRevision : Revision, Revision, replaced.Version + 1)
        {
            LeaseId = lease,
            SeparateValueBytes = isSeparate ? value.Length : 0,
        };
        record.Value = value;
        record.Exists = true;
        return record.Header;
    }

    public bool Delete(ReadOnlyMemory<byte> key, out RecordHeader replaced)
    {
        if (!TryGetHeader(key.Span, out replaced))
            return false;
        ref PendingRecord record = ref _pending[_pending.GetOrAddSlot(key, out _)];
        record.Exists = false;
        record.Value = default;
        return true;
    }

    /// <summary>Do not call this while a cursor is open.</summary>
    public void DeleteRange(KeyRange range)
    {
        _pending.MarkPendingKeysDeleted(range);
        _deletedRanges.Add(range);
    }

    public bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        if (!_pending.TryFind(key, out int slot))
            return TryGetStoredHeader(key, out header);
        header = _pending[slot].Header;
        return _pending[slot].Exists;
    }

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value)
    {
        if (_pending.TryFind(key, out int slot))
        {
            ref PendingRecord record = ref _pending[slot];
            header = record.Header;
            // Copy the value: it is a slice of the Raft entry, and the caller might keep it longer than the entry lives.
            value = record.Exists ? record.Value.ToArray() : default;
            return record.Exists;
        }

        if (!_deletedRanges.IsEmpty && _deletedRanges.Covers(key))
        {
            header = default;
            value = default;
            return false;
        }

        return StoredView.TryGet(key, out header, out value);
    }

    /// <summary>Reads a key from the store, ignoring any pending write that overwrites or deletes it.</summary>
    public bool TryGetFromStore(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value) =>
        StoredView.TryGet(key, out header, out value);

    /// <summary>Do not write to this view until the cursor is disposed.</summary>
    public ITableCursor Scan(KeyRange range)
    {
        if (_pending.Count == 0 && _deletedRanges.IsEmpty)
            return StoredView.Scan(range);
        return new OverlayCursor(StoredView, _pending, _deletedRanges, range);
    }

    public void Dispose()
    {
        // Nothing to dispose: the store owns the underlying view.
    }

    private bool TryGetStoredHeader(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        if (_deletedRanges.IsEmpty || !_deletedRanges.Covers(key))
            return _headerCache.TryGet(key, out header) || StoredView.TryGetHeader(key, out header);
        header = default;
        return false;
    }
}
