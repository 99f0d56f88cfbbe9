using System.Runtime.CompilerServices;

namespace Regatta.Core.Apply;

/// <summary>
/// Every put needs the key's previous header, and looking it up in the store is slow if that causes CPU cache misses. See
/// docs/design/consensus.md#many-tables.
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
        int set = GetSetIndex(_tableTag, key);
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
        int set = GetSetIndex(_tableTag, key);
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
        int set = GetSetIndex(_tableTag, key);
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
        ref Slot free = ref FindFreeSlot(set);
        if (Unsafe.IsNullRef(ref free) && TryGrow(set % StripeCount))
            free = ref FindFreeSlot(set);
        return ref Unsafe.IsNullRef(ref free) ? ref SlotsOf(set)[(int)(evictionSeed % SlotsPerSet)] : ref free;
    }

    private static ref Slot FindFreeSlot(int set)
    {
        foreach (ref Slot slot in SlotsOf(set))
        {
            if (slot.TableTag == 0)
                return ref slot;
        }

        return ref Unsafe.NullRef<Slot>();
    }

    /// <summary>Doubles a stripe if the limit allows. Each set splits in two, so all entries fit.</summary>
    private static bool TryGrow(int stripe)
    {
        Slot[] entries = Slots[stripe];
        if (2 * entries.Length > MaxSlotsPerStripe)
            return false;

        Slots[stripe] = new Slot[2 * entries.Length];
        foreach (ref Slot entry in entries.AsSpan())
        {
            if (entry.TableTag != 0)
                FindFreeSlot(GetSetIndex(entry.TableTag, entry.Key[..entry.KeyLength])) = entry;
        }

        return true;
    }

    private static int GetSetIndex(long tableTag, ReadOnlySpan<byte> key) =>
        (KeyComparer.Instance.GetHashCode(key) + (int)tableTag) & int.MaxValue;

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
