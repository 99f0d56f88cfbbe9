namespace Regatta.RaftLog.Log;

/// <summary>Holds every entry from index <see cref="FirstIndex"/> through <see cref="LastIndex"/>. Not thread-safe.</summary>
internal sealed class LogTailCache
{
    /// <summary>
    /// Evicted entries leave empty slots at the front of <c>_slots</c>, which are removed once they reach this number and make up half of
    /// the list.
    /// </summary>
    private const int MinReclaimSlots = 256;

    private readonly List<StoredEntry> _slots = [];
    private int _evictedCount;

    /// <summary>Index of the oldest entry in memory; <see cref="LastIndex"/> + 1 if there is none.</summary>
    public long FirstIndex { get; private set; } = 1;

    public long LastIndex => FirstIndex + Count - 1;

    public int Count => _slots.Count - _evictedCount;

    public long Bytes { get; private set; }

    public StoredEntry this[long index] => _slots[_evictedCount + (int)(index - FirstIndex)];

    public bool Contains(long index) => index >= FirstIndex && index <= LastIndex;

    public void Add(in StoredEntry entry)
    {
        _slots.Add(entry);
        Bytes += entry.Record.Length;
    }

    public void EvictFirst()
    {
        Bytes -= _slots[_evictedCount].Record.Length;
        _slots[_evictedCount] = default;
        _evictedCount++;
        FirstIndex++;
        if (_evictedCount < MinReclaimSlots || _evictedCount * 2 < _slots.Count)
            return;
        _slots.RemoveRange(0, _evictedCount);
        _evictedCount = 0;
    }

    /// <summary>
    /// Evicts the entries up to and including <paramref name="index"/>. Afterwards <c>FirstIndex</c> is greater than that index, even if
    /// the cache is empty.
    /// </summary>
    public void EvictThrough(long index)
    {
        while (Count > 0 && FirstIndex <= index)
            EvictFirst();
        if (Count == 0 && FirstIndex <= index)
            FirstIndex = index + 1;
    }

    public List<StoredEntry> RemoveFrom(long index)
    {
        int slot = _evictedCount + (int)(Math.Max(index, FirstIndex) - FirstIndex);
        List<StoredEntry> removed = _slots.GetRange(slot, _slots.Count - slot);
        _slots.RemoveRange(slot, removed.Count);
        foreach (StoredEntry entry in removed)
            Bytes -= entry.Record.Length;
        if (Count == 0)
            Reset(index);
        return removed;
    }

    public void Reset(long first)
    {
        _slots.Clear();
        _evictedCount = 0;
        Bytes = 0;
        FirstIndex = first;
    }

    /// <summary>Lets the proposal be garbage collected once its callers are answered.</summary>
    public void DetachProposal(long index)
    {
        int slot = _evictedCount + (int)(index - FirstIndex);
        _slots[slot] = new StoredEntry(_slots[slot].Record, _slots[slot].SyncTask, null);
    }
}
