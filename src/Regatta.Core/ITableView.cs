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

    /// <summary>Returns the length of a key's value, or null if the key does not exist. Reads no large value of a current record.</summary>
    int? GetValueLength(ReadOnlySpan<byte> key)
    {
        if (!TryGetHeader(key, out RecordHeader header))
            return null;
        if (header.SeparateValueBytes > 0)
            return header.SeparateValueBytes;
        return TryGet(key, out _, out ReadOnlyMemory<byte> value) ? value.Length : null;
    }

    /// <summary>
    /// Opens a cursor over the records in a range, in key order. A range that ends before its start has no records. Dispose the cursor
    /// before the view.
    /// </summary>
    ITableCursor Scan(KeyRange range);

    /// <summary>Like <see cref="Scan"/>, but from the last key to the first. Null if this view can only be read forward.</summary>
    ITableCursor? ScanBackward(KeyRange range) => null;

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

    /// <summary>Like <see cref="MoveNext"/>, but does a bounded amount of work, and reports it.</summary>
    /// <param name="isKeyOnly">If true, the step can be faster, and only <see cref="Key"/> is valid afterwards.</param>
    /// <param name="bytes">About how many bytes the cursor has read since the previous step, values that were asked for included.</param>
    CursorStep Advance(bool isKeyOnly, out long bytes)
    {
        bool found = MoveNext();
        bytes = found ? Key.Length + Value.Length : 0;
        return found ? CursorStep.Record : CursorStep.End;
    }

    ReadOnlySpan<byte> Key { get; }

    RecordHeader Header { get; }

    /// <summary>A large or old value is read only when this is called.</summary>
    ReadOnlySpan<byte> Value { get; }

    /// <summary>The length of <see cref="Value"/>. Reads no large value of a current record.</summary>
    int ValueLength => Header.SeparateValueBytes is > 0 and var bytes ? bytes : Value.Length;
}

public enum CursorStep
{
    /// <summary>The range has no more records.</summary>
    End,

    Record,

    /// <summary>The cursor has passed a key that the view does not contain. Only <see cref="ITableCursor.Key"/> is valid.</summary>
    Skipped,
}
