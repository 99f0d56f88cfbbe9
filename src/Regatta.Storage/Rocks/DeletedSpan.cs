namespace Regatta.Storage.Rocks;

/// <summary>
/// Tracks the range from the smallest to the greatest key deleted since the last <c>TryTake</c>, so that this range can be compacted to
/// free disk space. Thread-safe.
/// </summary>
internal sealed class DeletedSpan
{
    private readonly Lock _gate = new();
    private byte[]? _first;
    private byte[]? _last;

    internal void Add(ReadOnlySpan<byte> key)
    {
        lock (_gate)
        {
            if (_first is null || key.SequenceCompareTo(_first) < 0) _first = key.ToArray();
            if (_last is null || key.SequenceCompareTo(_last) > 0) _last = key.ToArray();
        }
    }

    /// <summary>Gets the range of deleted keys and resets it.</summary>
    /// <returns>False if no key was deleted since the previous call.</returns>
    internal bool TryTake(out byte[] first, out byte[] last)
    {
        lock (_gate)
        {
            (first, last) = (_first ?? [], _last ?? []);
            bool any = _first is not null;
            _first = _last = null;
            return any;
        }
    }
}
