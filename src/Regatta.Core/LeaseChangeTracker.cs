namespace Regatta.Core;

/// <summary>Collects the ids of the leases that a store grants or removes, so that a reader need not read all. Thread-safe.</summary>
public sealed class LeaseChangeTracker
{
    private readonly Lock _gate = new();
    private HashSet<long>? _ids;
    private volatile bool _isStopped;

    /// <summary>Whether changes are no longer collected, because the store was replaced or has another tracker.</summary>
    public bool IsStopped => _isStopped;

    /// <summary>The store calls this once readers can see the changes.</summary>
    public void Add(IEnumerable<long> ids)
    {
        lock (_gate)
        {
            if (!_isStopped)
                (_ids ??= []).UnionWith(ids);
        }
    }

    /// <summary>Returns the ids that were added since the last call.</summary>
    public IReadOnlyCollection<long> Take()
    {
        lock (_gate)
        {
            IReadOnlyCollection<long>? ids = _ids;
            _ids = null;
            return ids ?? [];
        }
    }

    /// <summary>Ends the collection for good.</summary>
    public void Stop() => _isStopped = true;
}
