using Regatta.Core;

namespace Regatta.Storage.Stores;

/// <summary>A cursor over one key, or over an empty range. Uses a point lookup, which Bloom filters make cheaper than a seek.</summary>
/// <param name="view">Null if there is no record.</param>
/// <param name="value">Empty until it is asked for, if it is separate.</param>
internal sealed class PointCursor(TableView? view, ReadOnlyMemory<byte> key, RecordHeader header, ReadOnlyMemory<byte> value) : ITableCursor
{
    private bool _hasNext = view is not null;

    public static PointCursor Empty => new(null, default, default, default);

    public ReadOnlySpan<byte> Key => key.Span;

    public RecordHeader Header => header;

    public ReadOnlySpan<byte> Value
    {
        get
        {
            if (value.Length < header.SeparateValueBytes) value = view!.ReadSeparateValue(key.Span, header);
            return value.Span;
        }
    }

    public static PointCursor Of(TableView view, ReadOnlyMemory<byte> key) =>
        view.TryGetInline(key.Span, out RecordHeader header, out ReadOnlyMemory<byte> value) ? new(view, key, header, value) : Empty;

    public CursorStep Advance(bool isKeyOnly, out long bytes)
    {
        bytes = key.Length + value.Length;
        return MoveNext() ? CursorStep.Record : CursorStep.End;
    }

    public bool MoveNext()
    {
        bool moved = _hasNext;
        _hasNext = false;
        return moved;
    }

    public void Dispose() { }
}
