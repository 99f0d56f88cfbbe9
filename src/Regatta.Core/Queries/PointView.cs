namespace Regatta.Core.Queries;

/// <summary>Presents the result of a single-key read as a table view, so that query code can run on it. Cannot scan ranges.</summary>
internal sealed class PointView(PointReadResult read) : ITableView
{
    public long Revision => read.Revision;

    public bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        header = read.Header;
        return read.Found;
    }

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value)
    {
        header = read.Header;
        value = read.Value;
        return read.Found;
    }

    public ITableCursor Scan(KeyRange range) => throw new InvalidOperationException("A point read answers for one key only.");

    public void Dispose()
    {
        // Nothing to release.
    }
}
