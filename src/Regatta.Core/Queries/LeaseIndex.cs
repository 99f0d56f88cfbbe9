namespace Regatta.Core.Queries;

/// <summary>
/// An in-memory index of a table's leases and their keys, as of the last applied command. Methods that change a lease also persist the
/// change through the given write batch. Not thread-safe.
/// </summary>
internal sealed class LeaseIndex
{
    private readonly Dictionary<long, Lease> _all = [];

    /// <summary>Replaces the contents of this index with the leases read from the store.</summary>
    public void Load(IReadOnlyList<TableLease> stored)
    {
        _all.Clear();
        foreach (TableLease lease in stored)
        {
            Lease loaded = new(lease.Ttl, lease.Granted);
            loaded.Keys.UnionWith(lease.Keys);
            _all.Add(lease.Id, loaded);
        }
    }

    public bool IsEmpty => _all.Count == 0;

    public bool Has(long id) => _all.ContainsKey(id);

    /// <summary>The lease's TTL in seconds, or 0 if the lease does not exist.</summary>
    public long TtlOf(long id) => _all.GetValueOrDefault(id)?.Ttl ?? 0;

    /// <summary>The index of the Raft entry that granted the lease.</summary>
    public long GrantedOf(long id) => _all[id].Granted;

    public IReadOnlyList<ReadOnlyMemory<byte>> KeysOf(long id) => [.. _all[id].Keys];

    /// <summary>Creates a lease. If the id is already in use, replaces that lease but keeps its keys attached.</summary>
    /// <param name="granted">The index of the Raft entry that grants the lease.</param>
    public void Grant(long id, long ttl, long granted, ITableBatch batch)
    {
        Lease lease = new(ttl, granted);
        if (_all.TryGetValue(id, out Lease? present))
            lease.Keys.UnionWith(present.Keys);
        _all[id] = lease;
        batch.SetLease(id, ttl, granted);
    }

    /// <summary>Marks all existing leases as older than the latest history break, so that they can no longer be renewed.</summary>
    public void Break(ITableBatch batch)
    {
        foreach ((long id, Lease lease) in _all.ToArray())
            Grant(id, lease.Ttl, TableLease.BeforeBreak, batch);
    }

    public void Remove(long id, ITableBatch batch)
    {
        _all.Remove(id);
        batch.SetLease(id, 0, granted: 0);
    }

    /// <summary>Moves a key from one lease to another. A lease id of 0 means no lease.</summary>
    /// <param name="dropsEmpty">
    /// Whether to remove the old lease if this was its last key. Follower sites pass true, because they are never told when a lease without
    /// keys ends.
    /// </param>
    public void Move(ReadOnlyMemory<byte> key, long from, long to, ITableBatch batch, bool dropsEmpty)
    {
        if (from == to)
            return;
        if (_all.TryGetValue(from, out Lease? former) && former.Keys.Remove(key))
        {
            batch.SetLeaseKey(from, key.Span, hasLease: false);
            if (dropsEmpty && former.Keys.Count == 0)
                Remove(from, batch);
        }

        // Copy the key, because it is a slice of the Raft entry's buffer.
        if (_all.TryGetValue(to, out Lease? next) && next.Keys.Add(key.ToArray()))
            batch.SetLeaseKey(to, key.Span, hasLease: true);
    }

    /// <summary>One lease: its TTL in seconds, the index of the Raft entry that granted it, and its keys.</summary>
    private sealed class Lease(long ttl, long granted)
    {
        public long Ttl => ttl;

        public long Granted => granted;

        public SortedSet<ReadOnlyMemory<byte>> Keys { get; } = new(KeyComparer.Instance);
    }
}
