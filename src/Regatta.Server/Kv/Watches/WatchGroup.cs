using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Groups the watches that have caught up and watch the same key range. Their queues share batches of events, so each batch is stored only
/// once. The queued batches use at most <see cref="BytesPerWatch"/> bytes per watch in the group. Guarded by the lock of
/// <see cref="TableWatches"/>.
/// </summary>
internal sealed class WatchGroup
{
    private const int BytesPerWatch = 16 << 10;
    private const int MostBytes = 16 << 20;

    /// <summary>
    /// A batch stops growing at this size. That keeps its message below the size at which the server must reserve memory before sending.
    /// </summary>
    private const int BatchBytes = 11 << 10;

    private readonly HashSet<Watch> _watches = [];
    private readonly List<WatchEvent> _revision = [];

    /// <summary>The latest batch, to which events can still be appended. Reset whenever a watch joins or leaves the group.</summary>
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

    /// <summary>Buffers an event of the current revision for the group's watches.</summary>
    /// <returns>
    /// True if this is the group's first event in the revision. The caller must then call <see cref="HandOut"/> once the revision is
    /// complete.
    /// </returns>
    public bool Collect(in WatchEvent change)
    {
        _revision.Add(change);
        return _revision.Count == 1;
    }

    /// <summary>Queues the collected events for every watch of the group.</summary>
    /// <param name="full">Receives the watches whose queues are full.</param>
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

        // Drop the reference to an oversized batch, so that the group does not keep it in memory.
        if (_bytes - offset > BatchBytes)
            _last = null;
        _revision.Clear();
        _revision.Capacity = Math.Min(_revision.Capacity, 4);
    }
}
