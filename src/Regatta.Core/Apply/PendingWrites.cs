using System.Runtime.InteropServices;

namespace Regatta.Core.Apply;

internal struct PendingRecord
{
    public ReadOnlyMemory<byte> Key;
    public ReadOnlyMemory<byte> Value;
    public RecordHeader Header;

    public bool Exists;
}

/// <summary>
/// Holds single-key puts and deletes that have been applied but not yet written to the store, so that later commands can read them.
/// </summary>
/// <remarks>
/// Point reads use a hash index. Range reads are rarer, so their sorted index is built on demand. Keys and values point into the Raft
/// entries and are not copied.
/// </remarks>
internal sealed class PendingWrites
{
    /// <summary>
    /// The largest number of keys for which <c>Clear</c> reuses the dictionary. A larger dictionary is replaced, because its capacity would
    /// make every later <c>Clear</c> slow.
    /// </summary>
    private const int MaxRetainedCapacity = 1 << 14;

    private Dictionary<ReadOnlyMemory<byte>, int> _slotsByKey;
    private Dictionary<ReadOnlyMemory<byte>, int>.AlternateLookup<ReadOnlySpan<byte>> _slotsBySpan;
    private PendingRecord[] _records = new PendingRecord[64];
    private int _count;

    private readonly Comparison<int> _compareByKey;
    /// <summary>
    /// The sorted index: positions in <c>_records</c>, in key order. It omits records that a range delete has removed, and records added
    /// since the last sort (those from <c>_recordCountAtLastSort</c> onward).
    /// </summary>
    private int[] _sortedSlots = [];
    private int[] _mergeScratchSlots = [];
    private int _sortedCount;
    private int _recordCountAtLastSort;

    public PendingWrites()
    {
        _slotsByKey = new Dictionary<ReadOnlyMemory<byte>, int>(KeyComparer.Instance);
        _slotsBySpan = _slotsByKey.GetAlternateLookup<ReadOnlySpan<byte>>();
        _compareByKey = (left, right) => _records[left].Key.Span.SequenceCompareTo(_records[right].Key.Span);
    }

    public int Count => _count;

    public int GetOrAddSlot(ReadOnlyMemory<byte> key, out bool existed)
    {
        ref int slot = ref CollectionsMarshal.GetValueRefOrAddDefault(_slotsByKey, key, out existed);
        if (!existed)
        {
            if (_count == _records.Length)
                Array.Resize(ref _records, 2 * _count);
            slot = _count++;
            _records[slot] = new PendingRecord { Key = key };
        }

        return slot;
    }

    public bool TryFind(ReadOnlySpan<byte> key, out int slot)
    {
        slot = -1;
        return _count > 0 && _slotsBySpan.TryGetValue(key, out slot);
    }

    /// <summary>The reference is valid until the next call to <see cref="GetOrAddSlot"/>.</summary>
    public ref PendingRecord this[int slot] => ref _records[slot];

    /// <summary>
    /// Marks all pending keys in the range as deleted. Also removes them from the sorted index, so that later range deletes do not have to
    /// scan them again.
    /// </summary>
    public void MarkPendingKeysDeleted(KeyRange range)
    {
        int first = LowerBound(range.Start.Span);
        int end = first;
        for (; end < _sortedCount && range.Contains(_records[_sortedSlots[end]].Key.Span); end++)
        {
            ref PendingRecord record = ref _records[_sortedSlots[end]];
            record.Exists = false;
            record.Value = default;
            _slotsByKey.Remove(record.Key);
        }

        Array.Copy(_sortedSlots, end, _sortedSlots, first, _sortedCount - end);
        _sortedCount -= end - first;
    }

    /// <summary>
    /// Updates the sorted index and returns the position of the first key >= <paramref name="key"/>. Positions are valid until the next
    /// call to <see cref="LowerBound"/>.
    /// </summary>
    public int LowerBound(ReadOnlySpan<byte> key)
    {
        UpdateSortedIndex();
        return BinarySearch(key, _sortedCount);
    }

    /// <summary>
    /// Converts a position in key order to an index into <c>_records</c>. Returns -1 if the position is past the end. Keys added since the
    /// last call to <c>LowerBound</c> are not included.
    /// </summary>
    public int SlotAt(int position) => position < _sortedCount ? _sortedSlots[position] : -1;

    public void Clear()
    {
        Array.Clear(_records, 0, _count);
        if (_count > MaxRetainedCapacity)
        {
            _slotsByKey = new Dictionary<ReadOnlyMemory<byte>, int>(KeyComparer.Instance);
            _slotsBySpan = _slotsByKey.GetAlternateLookup<ReadOnlySpan<byte>>();
            _records = new PendingRecord[64];
            _sortedSlots = [];
            _mergeScratchSlots = [];
        }
        else
        {
            _slotsByKey.Clear();
        }

        _count = 0;
        _sortedCount = 0;
        _recordCountAtLastSort = 0;
    }

    /// <summary>Sorts the newly added keys and merges them into the sorted index in place, from back to front.</summary>
    private void UpdateSortedIndex()
    {
        int addedCount = _count - _recordCountAtLastSort;
        if (addedCount == 0)
            return;
        if (_sortedSlots.Length < _count)
            Array.Resize(ref _sortedSlots, _records.Length);
        if (_mergeScratchSlots.Length < addedCount)
            _mergeScratchSlots = new int[Math.Max(addedCount, 2 * _mergeScratchSlots.Length)];

        for (int i = 0; i < addedCount; i++)
            _mergeScratchSlots[i] = _recordCountAtLastSort + i;
        _mergeScratchSlots.AsSpan(0, addedCount).Sort(_compareByKey);

        int writePosition = _sortedCount + addedCount;
        int unmovedCount = _sortedCount;
        for (int i = addedCount - 1; i >= 0; i--)
        {
            int position = BinarySearch(_records[_mergeScratchSlots[i]].Key.Span, unmovedCount);
            int movedCount = unmovedCount - position;
            Array.Copy(_sortedSlots, position, _sortedSlots, writePosition - movedCount, movedCount);
            writePosition -= movedCount + 1;
            _sortedSlots[writePosition] = _mergeScratchSlots[i];
            unmovedCount = position;
        }

        _sortedCount += addedCount;
        _recordCountAtLastSort = _count;
    }

    private int BinarySearch(ReadOnlySpan<byte> key, int end)
    {
        int low = 0;
        while (low < end)
        {
            int middle = (low + end) >>> 1;
            if (_records[_sortedSlots[middle]].Key.Span.SequenceCompareTo(key) < 0)
                low = middle + 1;
            else
                end = middle;
        }

        return low;
    }
}
