namespace Regatta.Core.Queries;

/// <summary>
/// The writer's view of a table's leases and their keys, as of the last applied command. They are read from the store. Only the changes of
/// the current write batch and a small cache are in memory. Methods that change a lease also persist the change through the given batch.
/// Not thread-safe.
/// </summary>
/// <remarks>
/// A key is attached to a lease only if the lease existed when the key got its id. So a record's header does not prove an attachment.
/// </remarks>
internal sealed class LeaseIndex
{
    private const int MaxCachedLeases = 256;

    /// <summary>A lease with at least this many counted keys stays in the cache, because counting them again would be slow.</summary>
    private const int ManyKeys = 1024;

    // Has every lease that the current batch has changed. A null value means that the lease does not exist.
    private readonly Dictionary<long, Lease?> _cache = [];

    // The attachments that the current batch has added (true) or removed (false). The keys can be slices of its Raft entries.
    private readonly Dictionary<Attachment, bool> _pending = [];

    // The leases that have lost a key in the current command, and must end with it if that was their last.
    private readonly List<long> _shrunk = [];

    private ITableStore? _store;
    private int _evictAtCount = MaxCachedLeases;

    public bool IsEmpty => Count == 0;

    public int Count { get; private set; }

    public bool HasShrunk => _shrunk.Count > 0;

    private ITableStore Store => _store ?? throw new InvalidOperationException("No store is loaded.");

    public void Load(ITableStore store)
    {
        _store = store;
        _cache.Clear();
        _pending.Clear();
        _evictAtCount = MaxCachedLeases;
        Count = store.CountLeases();
    }

    /// <summary>Call this after the batch has been written to the store.</summary>
    public void OnWritten()
    {
        foreach (Attachment attachment in _pending.Keys)
            _cache[attachment.LeaseId]?.ForgetBatch();
        _pending.Clear();
        if (_pending.Capacity > 4 * MaxCachedLeases)
            _pending.TrimExcess();
        if (_cache.Count > _evictAtCount)
            Evict();
    }

    public bool Contains(long id) => Find(id) is not null;

    /// <summary>The lease's TTL in seconds, or 0 if the lease does not exist.</summary>
    public long TtlOf(long id) => Find(id)?.Ttl ?? 0;

    public long GrantIndexOf(long id) => Get(id).GrantIndex;

    /// <summary>The lease's keys, in order.</summary>
    public IReadOnlyList<ReadOnlyMemory<byte>> KeysOf(long id)
    {
        IReadOnlyList<ReadOnlyMemory<byte>> stored = Store.ReadLeaseKeys(id);
        IEnumerable<ReadOnlyMemory<byte>> candidates = Get(id).AddedKeys is { } added
            ? stored.Union(added, KeyComparer.Instance).Order(KeyComparer.Instance)
            : stored;
        return [.. candidates.Where(key => _pending.GetValueOrDefault(new Attachment(id, key), true))];
    }

    /// <summary>Creates a lease. If the id is already in use, replaces that lease but keeps its keys attached.</summary>
    public void Grant(long id, long ttl, long grantIndex, ITableBatch batch)
    {
        if (Find(id) is { } lease)
        {
            SetCheckpoint(id, default, batch);
        }
        else
        {
            _cache[id] = lease = new Lease { KeyCount = 0 };
            Count++;
        }

        (lease.Ttl, lease.GrantIndex) = (ttl, grantIndex);
        batch.SetLease(id, ttl, grantIndex);
    }

    /// <summary>Marks all existing leases as older than the latest history break, so that they can no longer be renewed.</summary>
    public void MarkAllUnrenewable(ITableBatch batch)
    {
        foreach (TableLease stored in Store.ReadLeases(withKeys: false))
            _cache.TryAdd(stored.Id, ToLease(stored));
        foreach (long id in _cache.Keys.Where(Contains).ToArray())
            Grant(id, TtlOf(id), TableLease.GrantedBeforeBreak, batch);
    }

    public LeaseCheckpoint CheckpointOf(long id) => Get(id).Checkpoint;

    public void SetCheckpoint(long id, LeaseCheckpoint checkpoint, ITableBatch batch)
    {
        if (checkpoint is { DeadlineMs: 0, EndsWithLastKey: false })
            checkpoint = default;
        Lease lease = Get(id);
        if (lease.Checkpoint == checkpoint)
            return;
        lease.Checkpoint = checkpoint;
        batch.SetLeaseCheckpoint(id, checkpoint);
    }

    /// <summary>
    /// Removes the leases that end with their last key. Call it after the whole command, because a transaction can attach another key.
    /// </summary>
    public void RemoveEmptied(long scope, ITableBatch batch)
    {
        foreach (long id in _shrunk)
        {
            if (Find(id) is { } lease && lease.Checkpoint.In(scope).EndsWithLastKey && CountKeys(id, lease) == 0)
                Remove(id, batch);
        }

        _shrunk.Clear();
    }

    /// <summary>The lease must exist, and have no keys.</summary>
    public void Remove(long id, ITableBatch batch)
    {
        SetCheckpoint(id, default, batch);
        _cache[id] = null;
        Count--;
        batch.SetLease(id, 0, grantIndex: 0);
    }

    /// <summary>A lease id of 0 means no lease.</summary>
    /// <param name="key">Must stay unchanged until the batch has been written.</param>
    /// <param name="removeIfEmpty">
    /// Whether to remove the old lease if this was its last key. Follower sites pass true, because they are never told when a lease without
    /// keys ends.
    /// </param>
    public void MoveKey(ReadOnlyMemory<byte> key, long from, long to, ITableBatch batch, bool removeIfEmpty)
    {
        if (from == to)
            return;
        if (Find(from) is { } oldLease && TrySetAttached(new Attachment(from, key), oldLease, isAttached: false, batch))
        {
            if (removeIfEmpty && CountKeys(from, oldLease) == 0)
                Remove(from, batch);
            else if (oldLease.Checkpoint.EndsWithLastKey)
                _shrunk.Add(from);
        }

        if (Find(to) is { } newLease && TrySetAttached(new Attachment(to, key), newLease, isAttached: true, batch))
            (newLease.AddedKeys ??= []).Add(key);
    }

    private static Lease ToLease(TableLease stored) =>
        new() { Ttl = stored.TtlSeconds, GrantIndex = stored.GrantIndex, Checkpoint = stored.Checkpoint };

    private Lease Get(long id) => Find(id) ?? throw new InvalidOperationException($"Lease {id} does not exist.");

    private Lease? Find(long id)
    {
        if (!_cache.TryGetValue(id, out Lease? lease))
            _cache[id] = lease = Store.ReadLease(id) is { } stored ? ToLease(stored) : null;
        return lease;
    }

    /// <returns>False if nothing has changed.</returns>
    private bool TrySetAttached(Attachment attachment, Lease lease, bool isAttached, ITableBatch batch)
    {
        if (!_pending.TryGetValue(attachment, out bool wasAttached))
            wasAttached = lease.KeyCount != 0 && Store.IsAttached(attachment.LeaseId, attachment.Key.Span);
        if (wasAttached == isAttached)
            return false;
        _pending[attachment] = isAttached;
        int change = isAttached ? 1 : -1;
        lease.KeyCount += change;
        lease.KeyCountChange += change;
        batch.SetLeaseAttachment(attachment.LeaseId, attachment.Key.Span, isAttached);
        return true;
    }

    private long CountKeys(long id, Lease lease) => lease.KeyCount ??= Store.CountLeaseKeys(id) + lease.KeyCountChange;

    private void Evict()
    {
        foreach ((long id, Lease? lease) in _cache)
        {
            if (lease is not { KeyCount: >= ManyKeys })
                _cache.Remove(id);
        }

        _evictAtCount = _cache.Count + MaxCachedLeases;
        _cache.TrimExcess(2 * _evictAtCount);
        _shrunk.TrimExcess();
    }

    private readonly record struct Attachment(long LeaseId, ReadOnlyMemory<byte> Key)
    {
        public bool Equals(Attachment other) => LeaseId == other.LeaseId && Key.Span.SequenceEqual(other.Key.Span);

        public override int GetHashCode() => HashCode.Combine(LeaseId, KeyComparer.Instance.GetHashCode(Key));
    }

    private sealed class Lease
    {
        public long Ttl { get; set; }

        public long GrantIndex { get; set; }

        public LeaseCheckpoint Checkpoint { get; set; }

        /// <summary>The stored keys plus <see cref="KeyCountChange"/>. Null until they have been counted.</summary>
        public long? KeyCount { get; set; }

        /// <summary>The keys that the current batch has attached, minus those that it has detached.</summary>
        public int KeyCountChange { get; set; }

        /// <summary>The keys that the current batch has attached, even if it has detached them since.</summary>
        public List<ReadOnlyMemory<byte>>? AddedKeys { get; set; }

        public void ForgetBatch() => (KeyCountChange, AddedKeys) = (0, null);
    }
}
