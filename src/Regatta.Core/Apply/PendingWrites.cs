using System.Runtime.InteropServices;

namespace Regatta.Core.Apply;

/// <summary>The latest put or delete of one key, applied but not yet written to the store.</summary>
internal struct PendingRecord
{
    public ReadOnlyMemory<byte> Key;
    public ReadOnlyMemory<byte> Value;
    public RecordHeader Header;

    /// <summary>False if the key's latest pending write is a delete.</summary>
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
    private const int KeptCapacity = 1 << 14;

    private Dictionary<ReadOnlyMemory<byte>, int> _slots;
    private Dictionary<ReadOnlyMemory<byte>, int>.AlternateLookup<ReadOnlySpan<byte>> _bySpan;
    private PendingRecord[] _records = new PendingRecord[64];
    private int _count;

    private readonly Comparison<int> _byKey;
    /// <summary>
    /// The sorted index: positions in <c>_records</c>, in key order. It omits records that a range delete has removed, and records added
    /// since the last sort (those from <c>_merged</c> onward).
    /// </summary>
    private int[] _order = [];
    private int[] _fresh = [];
    private int _ordered;
    private int _merged;

    public PendingWrites()
    {
        _slots = new Dictionary<ReadOnlyMemory<byte>, int>(KeyComparer.Instance);
        _bySpan = _slots.GetAlternateLookup<ReadOnlySpan<byte>>();
        _byKey = (left, right) => _records[left].Key.Span.SequenceCompareTo(_records[right].Key.Span);
    }

    public int Count => _count;

    /// <summary>
    /// Returns the index of the key's pending record. If there is none, adds one and sets <paramref name="known"/> to false.
    /// </summary>
    public int Slot(ReadOnlyMemory<byte> key, out bool known)
    {
        ref int slot = ref CollectionsMarshal.GetValueRefOrAddDefault(_slots, key, out known);
        if (!known)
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
        return _count > 0 && _bySpan.TryGetValue(key, out slot);
    }

    /// <summary>The pending record at an index. The reference is valid until the next call to <see cref="Slot"/>.</summary>
    public ref PendingRecord this[int slot] => ref _records[slot];

    /// <summary>
    /// Marks all pending keys in the range as deleted. Also removes them from the sorted index, so that later range deletes do not have to
    /// scan them again.
    /// </summary>
    public void Delete(KeyRange range)
    {
        int first = LowerBound(range.Start.Span);
        int end = first;
        for (; end < _ordered && range.Contains(_records[_order[end]].Key.Span); end++)
        {
            ref PendingRecord record = ref _records[_order[end]];
            record.Exists = false;
            record.Value = default;
            _slots.Remove(record.Key);
        }

        Array.Copy(_order, end, _order, first, _ordered - end);
        _ordered -= end - first;
    }

    /// <summary>
    /// Updates the sorted index and returns the position of the first key >= <paramref name="key"/>. Positions are valid until the next
    /// call to <see cref="LowerBound"/>.
    /// </summary>
    public int LowerBound(ReadOnlySpan<byte> key)
    {
        Order();
        return Search(key, _ordered);
    }

    /// <summary>
    /// Converts a position in key order to an index into <c>_records</c>. Returns -1 if the position is past the end. Keys added since the
    /// last call to <c>LowerBound</c> are not included.
    /// </summary>
    public int SlotAt(int position) => position < _ordered ? _order[position] : -1;

    public void Clear()
    {
        Array.Clear(_records, 0, _count);
        if (_count > KeptCapacity)
        {
            _slots = new Dictionary<ReadOnlyMemory<byte>, int>(KeyComparer.Instance);
            _bySpan = _slots.GetAlternateLookup<ReadOnlySpan<byte>>();
            _records = new PendingRecord[64];
            _order = [];
            _fresh = [];
        }
        else
        {
            _slots.Clear();
        }

        _count = 0;
        _ordered = 0;
        _merged = 0;
    }

    /// <summary>Sorts the newly added keys and merges them into the sorted index in place, from back to front.</summary>
    private void Order()
    {
        int added = _count - _merged;
        if (added == 0)
            return;
        if (_order.Length < _count)
            Array.Resize(ref _order, _records.Length);
        if (_fresh.Length < added)
            _fresh = new int[Math.Max(added, 2 * _fresh.Length)];

        for (int i = 0; i < added; i++)
            _fresh[i] = _merged + i;
        _fresh.AsSpan(0, added).Sort(_byKey);

        int hole = _ordered + added;
        int unmoved = _ordered;
        for (int i = added - 1; i >= 0; i--)
        {
            int position = Search(_records[_fresh[i]].Key.Span, unmoved);
            int moved = unmoved - position;
            Array.Copy(_order, position, _order, hole - moved, moved);
            hole -= moved + 1;
            _order[hole] = _fresh[i];
            unmoved = position;
        }

        _ordered += added;
        _merged = _count;
    }

    private int Search(ReadOnlySpan<byte> key, int end)
    {
        int low = 0;
        while (low < end)
        {
            int middle = (low + end) >>> 1;
            if (_records[_order[middle]].Key.Span.SequenceCompareTo(key) < 0)
                low = middle + 1;
            else
                end = middle;
        }

        return low;
    }
}
