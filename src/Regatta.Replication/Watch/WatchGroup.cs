namespace Regatta.Replication.Watch;

/// <summary>
/// The watches of one key range that are up to date. They share their batches of events. Each watch queues a suffix of the group's
/// batches, so all queues together hold at most <see cref="BytesPerWatch"/> for each watch. For <see cref="TableWatches"/>, under its lock.
/// </summary>
internal sealed class WatchGroup
{
    private const int BytesPerWatch = 16 << 10;
    private const int MostBytes = 16 << 20;

    /// <summary>A batch does not grow beyond this, so that its message needs no reservation of memory.</summary>
    private const int BatchBytes = 11 << 10;

    private readonly HashSet<Watch> _watches = [];
    private readonly List<WatchEvent> _revision = [];

    /// <summary>The batch that may still grow. Exactly the present watches have it.</summary>
    private EventBatch? _last;
    private long _bytes;

    public IReadOnlyCollection<Watch> Watches => _watches;

    public void Add(Watch watch)
    {
        _watches.Add(watch);
        _last = null;
    }

    public void Remove(Watch watch)
    {
        if (_watches.Remove(watch))
            _last = null;
    }

    /// <summary>Collects an event of the revision that is being read.</summary>
    /// <returns>True: it is the first, and <see cref="HandOut"/> must follow.</returns>
    public bool Collect(in WatchEvent change)
    {
        _revision.Add(change);
        return _revision.Count == 1;
    }

    /// <summary>Passes the collected events on.</summary>
    /// <param name="full">Gets the watches whose queues have no room for them.</param>
    public void HandOut(List<Watch> full)
    {
        long offset = _bytes;
        _bytes += _revision.Sum(static change => (long)change.Bytes);
        if (_last is null || _bytes - _last.Offset > BatchBytes || !_last.TryAppend(_revision))
        {
            _last = new EventBatch(_revision, offset, isShared: _watches.Count > 1);
            long oldest = Math.Max(_bytes, offset + BatchBytes) - Math.Min((long)_watches.Count * BytesPerWatch, MostBytes);
            foreach (Watch watch in _watches)
            {
                if (!watch.Offer(_last, oldest))
                    full.Add(watch);
            }
        }

        // A group must not keep the memory of a large revision.
        if (_bytes - offset > BatchBytes)
            _last = null;
        _revision.Clear();
        _revision.Capacity = Math.Min(_revision.Capacity, 4);
    }
}
