using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Caches the results of frequent single-key reads for all tables of a node. An entry is valid only for the table state that it was read
/// from, so writers never need to invalidate entries. The cache is direct-mapped, lock-free and thread-safe.
/// </summary>
internal sealed class PointReadCache(long maxBytes)
{
    /// <summary>Applies to the key and the value together.</summary>
    private const int MaxRecordBytes = 512;

    /// <summary>The memory that one cache entry can use: the largest record plus object overhead.</summary>
    private const int MaxEntryBytes = 1024;

    /// <summary>Keeps the garbage collector's work small, however large the block cache is.</summary>
    private const int MaxEntries = 1 << 15;

    /// <summary>
    /// Only every Nth miss is cached, so that keys that are read just once cost little. N is prime, so that a reader that loops over a set
    /// of keys does not always cache the same few.
    /// </summary>
    private const int MissesPerInsert = 13;

    // Allocated on first use, without a lock: if two threads race, the only harm is that some cached entries are lost.
    private Entry?[]? _slots;

    private Entry?[] Slots => _slots ??= new Entry?[Math.Min(maxBytes / MaxEntryBytes, MaxEntries)];

    /// <param name="pendingRevision">
    /// The revision of the table's latest write, which might still be in progress. Results cached at an earlier revision count as misses,
    /// because other readers might already have seen that write.
    /// </param>
    public PointReadResult? Find(AppliedStateBox state, long pendingRevision, ReadOnlySpan<byte> key)
    {
        if (_slots is null)
            return null;
        if (Volatile.Read(ref SlotOf(state, key)) is not { } entry)
            return null;

        bool isCurrent = entry.State == state && entry.Result.Revision == pendingRevision;
        return isCurrent && key.SequenceEqual(entry.Key) ? entry.Result : null;
    }

    /// <summary>Offers the result of a read to the cache. The cache stores only a sample of the results, and skips large ones.</summary>
    /// <param name="state">The table's state before the read began.</param>
    /// <param name="read">The result to cache. It must include the value, which must not be modified afterwards.</param>
    public void Offer(AppliedStateBox state, ReadOnlySpan<byte> key, in PointReadResult read)
    {
        if (key.Length + read.Value.Length <= MaxRecordBytes && ++state.CacheMissCount % MissesPerInsert == 0)
            Volatile.Write(ref SlotOf(state, key), new Entry(state, key.ToArray(), read));
    }

    /// <summary>
    /// Finds a key's cache slot. The slot does not depend on the revision, so memory use grows with the number of keys read, not with the
    /// number of writes.
    /// </summary>
    private ref Entry? SlotOf(AppliedStateBox state, ReadOnlySpan<byte> key) =>
        ref Slots[XxHash3.HashToUInt64(key, state.State.Incarnation.Number) % (uint)Slots.Length];

    private sealed record Entry(AppliedStateBox State, byte[] Key, PointReadResult Result);
}
