namespace Regatta.RaftLog.Log;

/// <summary>
/// An in-memory cache of a Raft log's newest entries. It holds every entry from index <see cref="First"/> through <see cref="Last"/>. Not
/// thread-safe.
/// </summary>
internal sealed class LogTail
{
    /// <summary>
    /// The minimum number of empty slots that is worth removing. Evicted entries leave empty slots at the front of <c>_slots</c>, which are
    /// removed once they reach this number and make up half of the list.
    /// </summary>
    private const int ReclaimFrom = 256;

    private readonly List<StoredEntry> _slots = [];
    private int _dropped;

    /// <summary>Index of the oldest entry in memory; <see cref="Last"/> + 1 if there is none.</summary>
    public long First { get; private set; } = 1;

    public long Last => First + Count - 1;

    public int Count => _slots.Count - _dropped;

    /// <summary>The total size of the cached records in bytes.</summary>
    public long Bytes { get; private set; }

    public StoredEntry this[long index] => _slots[_dropped + (int)(index - First)];

    public bool Contains(long index) => index >= First && index <= Last;

    public void Add(in StoredEntry entry)
    {
        _slots.Add(entry);
        Bytes += entry.Record.Length;
    }

    /// <summary>Evicts the oldest entry from the cache.</summary>
    public void DropFirst()
    {
        Bytes -= _slots[_dropped].Record.Length;
        _slots[_dropped] = default;
        _dropped++;
        First++;
        if (_dropped < ReclaimFrom || _dropped * 2 < _slots.Count)
            return;
        _slots.RemoveRange(0, _dropped);
        _dropped = 0;
    }

    /// <summary>
    /// Evicts the entries up to and including <paramref name="index"/>. Afterwards <c>First</c> is greater than that index, even if the
    /// cache is empty.
    /// </summary>
    public void DropThrough(long index)
    {
        while (Count > 0 && First <= index)
            DropFirst();
        if (Count == 0 && First <= index)
            First = index + 1;
    }

    /// <summary>Removes the entries at and after <paramref name="index"/>, and returns them in order.</summary>
    public List<StoredEntry> RemoveFrom(long index)
    {
        int at = _dropped + (int)(Math.Max(index, First) - First);
        List<StoredEntry> removed = _slots.GetRange(at, _slots.Count - at);
        _slots.RemoveRange(at, removed.Count);
        foreach (StoredEntry entry in removed)
            Bytes -= entry.Record.Length;
        if (Count == 0)
            Restart(index);
        return removed;
    }

    /// <summary>Clears the cache. The next entry added will have index <paramref name="first"/>.</summary>
    public void Restart(long first)
    {
        _slots.Clear();
        _dropped = 0;
        Bytes = 0;
        First = first;
    }

    /// <summary>
    /// Drops an entry's reference to its proposal, so that the proposal can be garbage collected once its callers are answered.
    /// </summary>
    public void ForgetProposal(long index)
    {
        int at = _dropped + (int)(index - First);
        _slots[at] = new StoredEntry(_slots[at].Record, _slots[at].Durable, null);
    }
}
