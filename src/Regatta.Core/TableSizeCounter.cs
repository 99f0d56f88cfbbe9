namespace Regatta.Core;

/// <summary>
/// An in-memory counter of a table's size. The counter's owner adds the initial size by scanning a view of the table, and the store adds
/// the size change of every later write. Thread-safe.
/// </summary>
public sealed class TableSizeCounter
{
    /// <summary>Approximate bytes of metadata stored with each key: revisions, version and checksum.</summary>
    public const int RecordOverhead = 32;

    private long _bytes;

    /// <summary>The table's size in bytes. It is a lower bound until the initial scan finishes, and exact afterwards.</summary>
    public long Bytes => Volatile.Read(ref _bytes);

    /// <summary>
    /// Whether the count is unreliable, because it missed a write that was in progress when counting began, or the store was closed. If so,
    /// start a new counter.
    /// </summary>
    public bool IsInvalid { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>Whether counting was stopped because the size is no longer needed. Writes then no longer update this counter.</summary>
    public bool IsStopped { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    public static long SizeOfRecord(int keyBytes, int valueBytes) => (long)RecordOverhead + keyBytes + valueBytes;

    public void Add(long bytes) => Interlocked.Add(ref _bytes, bytes);

    public void Invalidate() => IsInvalid = true;

    public void Stop() => IsStopped = IsInvalid = true;
}
