namespace Regatta.Core;

/// <summary>
/// The size of a table's content, in memory: <c>size = size of one view + growth of every later write</c>. Its owner scans the view, and
/// the table's store adds the growth. Thread-safe.
/// </summary>
public sealed class SizeCounter
{
    /// <summary>About what is stored with each key: revisions, version and checksum.</summary>
    public const int RecordOverhead = 32;

    private long _bytes;

    /// <summary>A lower bound until the view has been scanned, and exact from then on.</summary>
    public long Bytes => Volatile.Read(ref _bytes);

    /// <summary>A write that began before the counter did not report its growth, or the store was closed. Start another counter.</summary>
    public bool IsInvalid { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>The size is no longer needed, so writes do not report their growth.</summary>
    public bool IsStopped { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>The bytes that one record counts for.</summary>
    public static long Of(ReadOnlySpan<byte> key, ReadOnlySpan<byte> value) => (long)RecordOverhead + key.Length + value.Length;

    public void Add(long bytes) => Interlocked.Add(ref _bytes, bytes);

    public void Invalidate() => IsInvalid = true;

    public void Stop() => IsStopped = IsInvalid = true;
}
