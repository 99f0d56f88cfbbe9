namespace Regatta.Core;

/// <summary>
/// A read-only view of a table's records at one revision, in key order. Implementations: RocksDB (Storage), memory (tests), and an overlay
/// with the pending writes of the commands being applied. Not thread-safe.
/// </summary>
public interface ITableView : IDisposable
{
    /// <summary>The revision whose state this view shows.</summary>
    long Revision { get; }

    /// <summary>
    /// Cancelled when the store starts to close. Closing waits for all open views, so a caller that holds this view while waiting for a
    /// client must then dispose it. Further reads throw <see cref="TableClosedException"/>. Never cancelled for in-memory views.
    /// </summary>
    CancellationToken Ending => CancellationToken.None;

    /// <summary>Looks one key up without copying its value. False if it does not exist.</summary>
    bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header);

    /// <summary>Looks one key up; the value is copied out and stays valid.</summary>
    bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value);

    /// <summary>
    /// All records of a range, in key order; none for an inverted interval, at most one for a single key. The cursor must be disposed
    /// before the view.
    /// </summary>
    ITableCursor Scan(KeyRange range);

    /// <summary>
    /// Returns the value of a <see cref="HiddenRecord"/> (table metadata outside the key space), or empty if there is none. Only views from
    /// <see cref="ITableReader.OpenView"/> support this.
    /// </summary>
    ReadOnlyMemory<byte> GetHidden(long id) => throw new NotSupportedException("This view has no hidden records.");
}

/// <summary>
/// Iterates over the records of a key range, in key order. Spans are valid until the next call of <see cref="MoveNext"/> or the end of the
/// cursor.
/// </summary>
public interface ITableCursor : IDisposable
{
    /// <summary>Moves to the next record, initially to the first one; false after the last. Do not call it again after that.</summary>
    bool MoveNext();

    ReadOnlySpan<byte> Key { get; }

    RecordHeader Header { get; }

    ReadOnlySpan<byte> Value { get; }
}
