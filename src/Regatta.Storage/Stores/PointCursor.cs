using Regatta.Core;

namespace Regatta.Storage.Stores;

/// <summary>A cursor over one key, or over an empty range. Uses a point lookup, which Bloom filters make cheaper than a seek.</summary>
internal sealed class PointCursor(ReadOnlyMemory<byte> key, RecordHeader header, ReadOnlyMemory<byte> value, bool found) : ITableCursor
{
    private bool _hasNext = found;

    public static PointCursor Empty => new(default, default, default, found: false);

    public ReadOnlySpan<byte> Key => key.Span;

    public RecordHeader Header => header;

    public ReadOnlySpan<byte> Value => value.Span;

    public static PointCursor Of(ITableView view, ReadOnlyMemory<byte> key)
    {
        bool found = view.TryGet(key.Span, out RecordHeader header, out ReadOnlyMemory<byte> value);
        return new PointCursor(key, header, value, found);
    }

    public bool MoveNext()
    {
        bool moved = _hasNext;
        _hasNext = false;
        return moved;
    }

    public void Dispose() { }
}
