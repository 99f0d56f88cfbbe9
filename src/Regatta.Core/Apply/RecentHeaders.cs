using System.Runtime.CompilerServices;

namespace Regatta.Core.Apply;

/// <summary>
/// Caches the headers (revisions, version and lease) of a table's recently written keys. Every put needs the key's previous header, and
/// looking it up in the store is slow if that causes CPU cache misses. See docs/design/decisions/0010.
/// </summary>
/// <remarks>
/// Each table has its own instance, but all instances share one pool of memory. The pool grows on demand to 13 MiB, enough for 131,072 keys
/// of up to 63 bytes. An instance is not thread-safe, but different instances can be used concurrently.
/// </remarks>
internal sealed class RecentHeaders
{
    private const int Ways = 4;
    private const int Stripes = 256;
    private const int MostKeyBytes = 63;

    // The maximum number of entries in each stripe (shard) of the cache. Allowing one per MiB of available memory limits the whole cache to
    // about 2.5% of that memory.
    private static readonly long MostSlotsOfStripe = Math.Min(512, GC.GetGCMemoryInfo().TotalAvailableMemoryBytes >> 20);

    private static readonly Slot[][] Slots = [.. Enumerable.Range(0, Stripes).Select(static _ => new Slot[Ways])];
    private static readonly Lock[] Locks = [.. Enumerable.Range(0, Stripes).Select(static _ => new Lock())];
    private static long _lastOwner;

    /// <summary>
    /// The tag that marks this table's entries in the shared cache. Tags are never reused, so switching to a new tag invalidates all of the
    /// table's entries.
    /// </summary>
    private long _owner = NewOwner();

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        int set = Set(key);
        lock (LockOf(set))
        {
            ref Slot slot = ref Find(set, key);
            bool found = !Unsafe.IsNullRef(ref slot);
            header = found ? slot.Header : default;
            return found;
        }
    }

    public void Put(ReadOnlySpan<byte> key, in RecordHeader header)
    {
        if (key.Length > MostKeyBytes)
            return;
        int set = Set(key);
        lock (LockOf(set))
        {
            ref Slot slot = ref Find(set, key);
            if (Unsafe.IsNullRef(ref slot))
            {
                slot = ref Free(set, header.ModRevision);
                slot.Owner = _owner;
                slot.Length = (byte)key.Length;
                key.CopyTo(slot.Key);
            }

            slot.Header = header;
        }
    }

    public void Remove(ReadOnlySpan<byte> key)
    {
        int set = Set(key);
        lock (LockOf(set))
        {
            ref Slot slot = ref Find(set, key);
            if (!Unsafe.IsNullRef(ref slot))
                slot.Owner = 0;
        }
    }

    public void Clear() => _owner = NewOwner();

    private static long NewOwner() => Interlocked.Increment(ref _lastOwner);

    private static Lock LockOf(int set) => Locks[set % Stripes];

    private static Span<Slot> SlotsOf(int set)
    {
        Slot[] stripe = Slots[set % Stripes];
        return stripe.AsSpan((set / Stripes * Ways) & (stripe.Length - 1), Ways);
    }

    /// <summary>
    /// Picks the slot for a new entry in this set-associative cache: an empty slot in the given set, or else a slot to evict.
    /// </summary>
    /// <param name="draw">Stands in for a random number when choosing the slot to evict. It only needs to vary between calls.</param>
    private static ref Slot Free(int set, long draw)
    {
        Span<Slot> slots = SlotsOf(set);
        for (int way = 0; way < Ways; way++)
        {
            if (slots[way].Owner == 0)
                return ref slots[way];
        }

        // No slot is free, so double the size of this stripe (shard) if the limit allows. Growing discards the stripe's entries.
        ref Slot[] stripe = ref Slots[set % Stripes];
        if (2 * stripe.Length <= MostSlotsOfStripe)
            stripe = new Slot[2 * stripe.Length];
        return ref SlotsOf(set)[(int)(draw % Ways)];
    }

    private int Set(ReadOnlySpan<byte> key) => (KeyComparer.Instance.GetHashCode(key) + (int)_owner) & int.MaxValue;

    /// <returns>The key's slot, or a null reference if the key is not cached.</returns>
    private ref Slot Find(int set, ReadOnlySpan<byte> key)
    {
        Span<Slot> slots = SlotsOf(set);
        for (int way = 0; way < Ways; way++)
        {
            ref Slot slot = ref slots[way];
            if (slot.Owner == _owner && slot.Length == key.Length && key.SequenceEqual(slot.Key[..slot.Length]))
                return ref slot;
        }

        return ref Unsafe.NullRef<Slot>();
    }

    /// <summary>One cache entry. It holds no references, so the garbage collector does not scan the slots.</summary>
    private struct Slot
    {
        /// <summary>Identifies the table that owns this cache entry (see <c>_owner</c>). It is 0 if the entry is unused.</summary>
        public long Owner;
        public RecordHeader Header;
        public byte Length;
        public KeyBytes Key;
    }

    /// <summary>Inline buffer for the key of a cache entry.</summary>
    [InlineArray(MostKeyBytes)]
    private struct KeyBytes
    {
        private byte _first;
    }
}
