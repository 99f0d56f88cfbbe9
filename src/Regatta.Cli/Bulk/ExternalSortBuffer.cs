using System.Buffers.Binary;

namespace Regatta.Cli.Bulk;

/// <summary>The first phase of an external merge sort: collects records in memory, and appends them to a file as sorted runs.</summary>
internal sealed class ExternalSortBuffer(TempRecordFile file, int maxBytes)
{
    // The index takes 12 of every 64 bytes. Pages that stay untouched cost no memory.
    private readonly int[] _recordOffsets = GC.AllocateUninitializedArray<int>(maxBytes / 64);
    private readonly ulong[] _keyPrefixes = GC.AllocateUninitializedArray<ulong>(maxBytes / 64);
    private readonly List<long> _runFileOffsets = [];
    private byte[] _arena = GC.AllocateUninitializedArray<byte>(maxBytes / 64 * 52);
    private byte[]? _lastFlushedKey;
    private int _bufferedRecordCount;
    private int _usedBytes;
    private bool _isSorted = true;

    public void Add(in ImportRecord record)
    {
        if (_bufferedRecordCount == _recordOffsets.Length || record.MaxEncodedBytes > _arena.Length - _usedBytes)
            FlushSortedRun();
        if (record.MaxEncodedBytes > _arena.Length)
            _arena = new byte[record.MaxEncodedBytes];
        _isSorted = _isSorted
            && (_bufferedRecordCount == 0 || KeyAt(_recordOffsets[_bufferedRecordCount - 1]).SequenceCompareTo(record.Key.Span) <= 0);
        _recordOffsets[_bufferedRecordCount++] = _usedBytes;
        record.Write(_arena, ref _usedBytes);
    }

    /// <summary>Writes the remaining records, and returns the offsets of all runs. Keys are strictly ascending within a run.</summary>
    public List<(long Start, long End)> FlushAndGetRuns()
    {
        FlushSortedRun();
        return [.. _runFileOffsets.Zip(_runFileOffsets.Skip(1).Append(file.TotalBytes))];
    }

    private ImportRecord RecordAt(int offset) => ImportRecord.Read(_arena, ref offset);

    private ReadOnlySpan<byte> KeyAt(int offset) => RecordAt(offset).Key.Span;

    private void FlushSortedRun()
    {
        if (_bufferedRecordCount == 0)
            return;
        if (!_isSorted)
            Sort(_recordOffsets.AsSpan(0, _bufferedRecordCount), _keyPrefixes.AsSpan(0, _bufferedRecordCount));
        ImportRecord pending = RecordAt(_recordOffsets[0]);
        // Sorted input extends the previous run, so it needs no merge.
        if (_lastFlushedKey is null || pending.Key.Span.SequenceCompareTo(_lastFlushedKey) <= 0)
            _runFileOffsets.Add(file.TotalBytes);
        foreach (int offset in _recordOffsets.AsSpan(1.._bufferedRecordCount))
        {
            ImportRecord next = RecordAt(offset);
            if (!next.Key.Span.SequenceEqual(pending.Key.Span))
                file.Append(pending);
            pending = next;
        }
        file.Append(pending);
        (_lastFlushedKey, _bufferedRecordCount, _usedBytes, _isSorted) = (pending.Key.ToArray(), 0, 0, true);
    }

    /// <summary>
    /// Sorts by key, and equal keys by input order. To avoid cache misses, it first sorts by the eight bytes after the keys' common prefix,
    /// and compares whole keys only where those are equal.
    /// </summary>
    private void Sort(Span<int> offsets, Span<ulong> prefixes)
    {
        ReadOnlySpan<byte> commonPrefix = KeyAt(offsets[0]);
        foreach (int offset in offsets)
            commonPrefix = commonPrefix[..commonPrefix.CommonPrefixLength(KeyAt(offset))];
        Span<byte> padded = stackalloc byte[sizeof(ulong)];
        for (int i = 0; i < offsets.Length; i++)
        {
            ReadOnlySpan<byte> rest = KeyAt(offsets[i])[commonPrefix.Length..];
            padded.Clear();
            rest[..Math.Min(rest.Length, padded.Length)].CopyTo(padded);
            prefixes[i] = BinaryPrimitives.ReadUInt64BigEndian(padded);
        }
        prefixes.Sort(offsets);
        Comparison<int> byKey = (left, right) => KeyAt(left).SequenceCompareTo(KeyAt(right)) is not 0 and var order ? order : left - right;
        for (int first = 0, end = 1; end <= offsets.Length; end++)
        {
            if (end < offsets.Length && prefixes[end] == prefixes[first])
                continue;
            offsets[first..end].Sort(byKey);
            first = end;
        }
    }
}
