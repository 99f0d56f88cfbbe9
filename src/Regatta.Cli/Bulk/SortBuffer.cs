using System.Buffers.Binary;

namespace Regatta.Cli.Bulk;

/// <summary>The first phase of an external merge sort: collects records in memory, and appends them to a file as sorted runs.</summary>
internal sealed class SortBuffer(RecordFile file, int maxBytes)
{
    // The index takes 12 of every 64 bytes. Pages that stay untouched cost no memory.
    private readonly int[] _offsets = GC.AllocateUninitializedArray<int>(maxBytes / 64);
    private readonly ulong[] _prefixes = GC.AllocateUninitializedArray<ulong>(maxBytes / 64);
    private readonly List<long> _runStarts = [];
    private byte[] _arena = GC.AllocateUninitializedArray<byte>(maxBytes / 64 * 52);
    private byte[]? _lastFlushedKey;
    private int _count;
    private int _used;
    private bool _isSorted = true;

    public void Add(in StoredRecord record)
    {
        if (_count == _offsets.Length || record.MaxEncodedBytes > _arena.Length - _used)
            Flush();
        if (record.MaxEncodedBytes > _arena.Length)
            _arena = new byte[record.MaxEncodedBytes];
        _isSorted = _isSorted && (_count == 0 || KeyAt(_offsets[_count - 1]).SequenceCompareTo(record.Key.Span) <= 0);
        _offsets[_count++] = _used;
        record.Write(_arena, ref _used);
    }

    /// <summary>Writes the remaining records, and returns the offsets of all runs. Keys are strictly ascending within a run.</summary>
    public List<(long Start, long End)> Complete()
    {
        Flush();
        return [.. _runStarts.Zip(_runStarts.Skip(1).Append(file.Length))];
    }

    private StoredRecord RecordAt(int offset) => StoredRecord.Read(_arena, ref offset);

    private ReadOnlySpan<byte> KeyAt(int offset) => RecordAt(offset).Key.Span;

    private void Flush()
    {
        if (_count == 0)
            return;
        if (!_isSorted)
            Sort(_offsets.AsSpan(0, _count), _prefixes.AsSpan(0, _count));
        StoredRecord pending = RecordAt(_offsets[0]);
        // Sorted input extends the previous run, so it needs no merge.
        if (_lastFlushedKey is null || pending.Key.Span.SequenceCompareTo(_lastFlushedKey) <= 0)
            _runStarts.Add(file.Length);
        foreach (int offset in _offsets.AsSpan(1.._count))
        {
            StoredRecord next = RecordAt(offset);
            if (!next.Key.Span.SequenceEqual(pending.Key.Span))
                file.Append(pending);
            pending = next;
        }
        file.Append(pending);
        (_lastFlushedKey, _count, _used, _isSorted) = (pending.Key.ToArray(), 0, 0, true);
    }

    /// <summary>
    /// Sorts by key, and equal keys by input order. To avoid cache misses, it first sorts by the eight bytes after the keys' common prefix,
    /// and compares whole keys only where those are equal.
    /// </summary>
    private void Sort(Span<int> offsets, Span<ulong> prefixes)
    {
        ReadOnlySpan<byte> common = KeyAt(offsets[0]);
        foreach (int offset in offsets)
            common = common[..common.CommonPrefixLength(KeyAt(offset))];
        Span<byte> padded = stackalloc byte[sizeof(ulong)];
        for (int i = 0; i < offsets.Length; i++)
        {
            ReadOnlySpan<byte> rest = KeyAt(offsets[i])[common.Length..];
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
