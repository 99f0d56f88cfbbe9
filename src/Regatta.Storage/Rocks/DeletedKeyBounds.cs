namespace Regatta.Storage.Rocks;

/// <summary>
/// Tracks the range from the smallest to the greatest key deleted since the last <c>TryTake</c>, so that this range can be compacted to
/// free disk space. Thread-safe.
/// </summary>
internal sealed class DeletedKeyBounds
{
    private readonly Lock _gate = new();
    private byte[]? _minKey;
    private byte[]? _maxKey;

    internal void Add(ReadOnlySpan<byte> key)
    {
        lock (_gate)
        {
            if (_minKey is null || key.SequenceCompareTo(_minKey) < 0) _minKey = key.ToArray();
            if (_maxKey is null || key.SequenceCompareTo(_maxKey) > 0) _maxKey = key.ToArray();
        }
    }

    /// <summary>Also resets the range. Returns false if no key was deleted since the previous call.</summary>
    internal bool TryTake(out byte[] first, out byte[] last)
    {
        lock (_gate)
        {
            (first, last) = (_minKey ?? [], _maxKey ?? []);
            bool hasKeys = _minKey is not null;
            _minKey = _maxKey = null;
            return hasKeys;
        }
    }
}
