namespace Regatta.Core.Queries;

/// <summary>
/// An in-memory index of a table's leases and their keys, as of the last applied command. Methods that change a lease also persist the
/// change through the given write batch. Not thread-safe.
/// </summary>
internal sealed class LeaseIndex
{
    private readonly Dictionary<long, Lease> _leases = [];

    // The leases that have lost their last key in the current command, and might have to end with it.
    private readonly List<long> _emptied = [];

    public void Load(IReadOnlyList<TableLease> storedLeases)
    {
        _leases.Clear();
        foreach (TableLease lease in storedLeases)
        {
            Lease loaded = new(lease.TtlSeconds, lease.GrantIndex) { Checkpoint = lease.Checkpoint };
            loaded.Keys.UnionWith(lease.Keys);
            _leases.Add(lease.Id, loaded);
        }
    }

    public bool IsEmpty => _leases.Count == 0;

    public int Count => _leases.Count;

    public bool HasEmptied => _emptied.Count > 0;

    public bool Contains(long id) => _leases.ContainsKey(id);

    /// <summary>The lease's TTL in seconds, or 0 if the lease does not exist.</summary>
    public long TtlOf(long id) => _leases.GetValueOrDefault(id)?.Ttl ?? 0;

    public long GrantIndexOf(long id) => _leases[id].GrantIndex;

    public IReadOnlyList<ReadOnlyMemory<byte>> KeysOf(long id) => [.. _leases[id].Keys];

    /// <summary>Creates a lease. If the id is already in use, replaces that lease but keeps its keys attached.</summary>
    public void Grant(long id, long ttl, long grantIndex, ITableBatch batch)
    {
        Lease lease = new(ttl, grantIndex);
        if (_leases.TryGetValue(id, out Lease? existing))
        {
            lease.Keys.UnionWith(existing.Keys);
            SetCheckpoint(id, default, batch);
        }

        _leases[id] = lease;
        batch.SetLease(id, ttl, grantIndex);
    }

    /// <summary>Marks all existing leases as older than the latest history break, so that they can no longer be renewed.</summary>
    public void MarkAllUnrenewable(ITableBatch batch)
    {
        foreach ((long id, Lease lease) in _leases.ToArray())
            Grant(id, lease.Ttl, TableLease.GrantedBeforeBreak, batch);
    }

    public LeaseCheckpoint CheckpointOf(long id) => _leases[id].Checkpoint;

    public void SetCheckpoint(long id, LeaseCheckpoint checkpoint, ITableBatch batch)
    {
        if (checkpoint is { DeadlineMs: 0, EndsWithLastKey: false })
            checkpoint = default;
        Lease lease = _leases[id];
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
        foreach (long id in _emptied)
        {
            if (_leases.GetValueOrDefault(id) is { Keys.Count: 0 } lease && lease.Checkpoint.In(scope).EndsWithLastKey)
                Remove(id, batch);
        }

        _emptied.Clear();
    }

    public void Remove(long id, ITableBatch batch)
    {
        SetCheckpoint(id, default, batch);
        _leases.Remove(id);
        batch.SetLease(id, 0, grantIndex: 0);
    }

    /// <summary>A lease id of 0 means no lease.</summary>
    /// <param name="removeIfEmpty">
    /// Whether to remove the old lease if this was its last key. Follower sites pass true, because they are never told when a lease without
    /// keys ends.
    /// </param>
    public void MoveKey(ReadOnlyMemory<byte> key, long from, long to, ITableBatch batch, bool removeIfEmpty)
    {
        if (from == to)
            return;
        if (_leases.TryGetValue(from, out Lease? oldLease) && oldLease.Keys.Remove(key))
        {
            batch.SetLeaseAttachment(from, key.Span, hasLease: false);
            if (removeIfEmpty && oldLease.Keys.Count == 0)
                Remove(from, batch);
            else if (oldLease.Keys.Count == 0 && oldLease.Checkpoint.EndsWithLastKey)
                _emptied.Add(from);
        }

        // Copy the key, because it is a slice of the Raft entry's buffer.
        if (_leases.TryGetValue(to, out Lease? newLease) && newLease.Keys.Add(key.ToArray()))
            batch.SetLeaseAttachment(to, key.Span, hasLease: true);
    }

    private sealed class Lease(long ttl, long grantIndex)
    {
        public long Ttl => ttl;

        public long GrantIndex => grantIndex;

        public LeaseCheckpoint Checkpoint { get; set; }

        public SortedSet<ReadOnlyMemory<byte>> Keys { get; } = new(KeyComparer.Instance);
    }
}
