using System.Runtime.CompilerServices;

namespace Regatta.Core.Apply;

/// <summary>
/// Every put needs the key's previous header, and looking it up in the store is slow if that causes CPU cache misses. See
/// docs/design/decisions/0010.
/// </summary>
/// <remarks>
/// Each table has its own instance, but all instances share one pool of memory. The pool grows on demand to 14 MiB, enough for 131,072 keys
/// of up to 63 bytes. An instance is not thread-safe, but different instances can be used concurrently.
/// </remarks>
internal sealed class RecordHeaderCache
{
    private const int SlotsPerSet = 4;
    private const int StripeCount = 256;
    private const int MaxKeyBytes = 63;

    // The maximum number of entries in each stripe (shard) of the cache. Allowing one per MiB of available memory limits the whole cache to
    // about 2.5% of that memory.
    private static readonly long MaxSlotsPerStripe = Math.Min(512, GC.GetGCMemoryInfo().TotalAvailableMemoryBytes >> 20);

    private static readonly Slot[][] Slots = [.. Enumerable.Range(0, StripeCount).Select(static _ => new Slot[SlotsPerSet])];
    private static readonly Lock[] Locks = [.. Enumerable.Range(0, StripeCount).Select(static _ => new Lock())];
    private static long _lastTableTag;

    /// <summary>Tags are never reused, so switching to a new tag invalidates all of the table's entries.</summary>
    private long _tableTag = NextTableTag();

    public bool TryGet(ReadOnlySpan<byte> key, out RecordHeader header)
    {
        int set = GetSetIndex(key);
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
        if (key.Length > MaxKeyBytes)
            return;
        int set = GetSetIndex(key);
        lock (LockOf(set))
        {
            ref Slot slot = ref Find(set, key);
            if (Unsafe.IsNullRef(ref slot))
            {
                slot = ref AllocateSlot(set, header.ModRevision);
                slot.TableTag = _tableTag;
                slot.KeyLength = (byte)key.Length;
                key.CopyTo(slot.Key);
            }

            slot.Header = header;
        }
    }

    public void Remove(ReadOnlySpan<byte> key)
    {
        int set = GetSetIndex(key);
        lock (LockOf(set))
        {
            ref Slot slot = ref Find(set, key);
            if (!Unsafe.IsNullRef(ref slot))
                slot.TableTag = 0;
        }
    }

    public void Clear() => _tableTag = NextTableTag();

    private static long NextTableTag() => Interlocked.Increment(ref _lastTableTag);

    private static Lock LockOf(int set) => Locks[set % StripeCount];

    private static Span<Slot> SlotsOf(int set)
    {
        Slot[] stripe = Slots[set % StripeCount];
        return stripe.AsSpan((set / StripeCount * SlotsPerSet) & (stripe.Length - 1), SlotsPerSet);
    }

    /// <summary>
    /// Picks the slot for a new entry in this set-associative cache: an empty slot in the given set, or else a slot to evict.
    /// </summary>
    /// <param name="evictionSeed">
    /// Stands in for a random number when choosing the slot to evict. It only needs to vary between calls.
    /// </param>
    private static ref Slot AllocateSlot(int set, long evictionSeed)
    {
        Span<Slot> slots = SlotsOf(set);
        for (int way = 0; way < SlotsPerSet; way++)
        {
            if (slots[way].TableTag == 0)
                return ref slots[way];
        }

        // No slot is free, so double the size of this stripe (shard) if the limit allows. Growing discards the stripe's entries.
        ref Slot[] stripe = ref Slots[set % StripeCount];
        if (2 * stripe.Length <= MaxSlotsPerStripe)
            stripe = new Slot[2 * stripe.Length];
        return ref SlotsOf(set)[(int)(evictionSeed % SlotsPerSet)];
    }

    private int GetSetIndex(ReadOnlySpan<byte> key) => (KeyComparer.Instance.GetHashCode(key) + (int)_tableTag) & int.MaxValue;

    private ref Slot Find(int set, ReadOnlySpan<byte> key)
    {
        Span<Slot> slots = SlotsOf(set);
        for (int way = 0; way < SlotsPerSet; way++)
        {
            ref Slot slot = ref slots[way];
            if (slot.TableTag == _tableTag && slot.KeyLength == key.Length && key.SequenceEqual(slot.Key[..slot.KeyLength]))
                return ref slot;
        }

        return ref Unsafe.NullRef<Slot>();
    }

    /// <summary>Holds no references, so the garbage collector does not scan the slots.</summary>
    private struct Slot
    {
        /// <summary>0 if the slot is unused.</summary>
        public long TableTag;
        public RecordHeader Header;
        public byte KeyLength;
        public KeyBuffer Key;
    }

    [InlineArray(MaxKeyBytes)]
    private struct KeyBuffer
    {
        private byte _first;
    }
}
