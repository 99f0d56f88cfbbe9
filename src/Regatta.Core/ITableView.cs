namespace Regatta.Core;

/// <summary>
/// A read-only view of a table's records at one revision, in key order. Implementations: RocksDB (Storage), memory (tests), and an overlay
/// with the pending writes of the commands being applied. Not thread-safe.
/// </summary>
public interface ITableView : IDisposable
{
    long Revision { get; }

    /// <summary>
    /// Cancelled when the store starts to close, after which reads throw <see cref="TableClosedException"/>. Closing waits for all open
    /// views, so dispose the view when this happens, even if you are waiting for a client. It is never cancelled for in-memory views.
    /// </summary>
    CancellationToken Closing => CancellationToken.None;

    /// <summary>Looks one key up without copying its value.</summary>
    bool TryGetHeader(ReadOnlySpan<byte> key, out RecordHeader header);

    /// <summary>Looks one key up; the value is copied out and stays valid.</summary>
    bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header, out ReadOnlyMemory<byte> value);

    /// <summary>
    /// Opens a cursor over the records in a range, in key order. A range that ends before its start has no records. Dispose the cursor
    /// before the view.
    /// </summary>
    ITableCursor Scan(KeyRange range);

    /// <summary>The table's cached key counts. Null if there is no cache, or if the view's content can still change.</summary>
    TableKeyCountCache? KeyCountCache => null;

    /// <summary>
    /// Returns the value of a <see cref="HiddenRecord"/> (table metadata outside the key space), or empty if there is none. Only views from
    /// <see cref="ITableReader.OpenView"/> support this.
    /// </summary>
    ReadOnlyMemory<byte> GetHiddenRecord(long id) => throw new NotSupportedException("This view has no hidden records.");
}

/// <summary>The returned spans are valid until <see cref="MoveNext"/> is called again or the cursor is disposed.</summary>
public interface ITableCursor : IDisposable
{
    /// <summary>
    /// Advances to the next record, or to the first one on the first call. Returns false at the end, and must not be called again after
    /// that.
    /// </summary>
    bool MoveNext();

    /// <summary>Like <see cref="MoveNext"/>, but can be faster, because only <see cref="Key"/> is valid afterwards.</summary>
    /// <param name="bytes">About how many bytes were read.</param>
    bool MoveNextKey(out int bytes)
    {
        bool found = MoveNext();
        bytes = found ? Key.Length + Value.Length : 0;
        return found;
    }

    ReadOnlySpan<byte> Key { get; }

    RecordHeader Header { get; }

    ReadOnlySpan<byte> Value { get; }
}
