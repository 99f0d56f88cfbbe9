namespace Regatta.Core.Queries;

/// <summary>A cursor over a single key. It uses a point lookup, which is cheaper than a scan.</summary>
internal sealed class PointCursor(ITableView view, ReadOnlyMemory<byte> key, bool withValue) : ITableCursor
{
    private bool _isStarted;
    private RecordHeader _header;
    private ReadOnlyMemory<byte> _value;

    public ReadOnlySpan<byte> Key => key.Span;

    public RecordHeader Header => _header;

    public ReadOnlySpan<byte> Value => _value.Span;

    public bool MoveNext()
    {
        if (_isStarted)
            return false;
        _isStarted = true;
        return withValue ? view.TryGet(key.Span, out _header, out _value) : view.TryGetHeader(key.Span, out _header);
    }

    public void Dispose()
    {
        // Nothing to release.
    }
}
