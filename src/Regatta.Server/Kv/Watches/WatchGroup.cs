using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Groups the watches that have caught up and match the same events. Their queues share batches of events, so each batch is stored only
/// once. The queued batches use at most <see cref="QueueBytesPerWatch"/> bytes per watch in the group. Guarded by the lock of
/// <see cref="TableWatches"/>.
/// </summary>
internal sealed class WatchGroup
{
    private const int QueueBytesPerWatch = 16 << 10;
    private const int MaxQueuedBytesPerGroup = 16 << 20;

    /// <summary>
    /// A batch stops growing at this size. That keeps its message below the size at which the server must reserve memory before sending.
    /// </summary>
    private const int MaxBatchBytes = 11 << 10;

    private readonly HashSet<Watch> _watches = [];
    private readonly List<WatchEvent> _pendingEvents = [];

    /// <summary>The latest batch, to which events can still be appended. Reset whenever a watch joins or leaves the group.</summary>
    private EventBatch? _openBatch;
    private long _totalDispatchedBytes;
    private long _pendingBytes;

    public IReadOnlyCollection<Watch> Watches => _watches;

    /// <summary>Whether the current revision has more events for the group than its queues hold.</summary>
    public bool HasOverflowed => _pendingBytes > GetMaxQueuedBytes(_watches.Count);

    public static long GetMaxQueuedBytes(int watchCount) => Math.Min((long)watchCount * QueueBytesPerWatch, MaxQueuedBytesPerGroup);

    public void Add(Watch watch)
    {
        _watches.Add(watch);
        _openBatch = null;
    }

    public void Remove(Watch watch)
    {
        if (_watches.Remove(watch))
            _openBatch = null;
    }

    /// <returns>True for the group's first event in a revision. Call <see cref="Dispatch"/> when that revision is complete.</returns>
    public bool Collect(in WatchEvent change)
    {
        _pendingEvents.Add(change.WithoutLargeBuffer());
        _pendingBytes += change.MemoryBytes;
        return _pendingEvents.Count == 1;
    }

    /// <param name="overflowed">Receives the watches whose queues are full.</param>
    public void Dispatch(List<Watch> overflowed)
    {
        long offset = _totalDispatchedBytes;
        _totalDispatchedBytes += _pendingBytes;
        if (_openBatch is null || _totalDispatchedBytes - _openBatch.ByteOffset > MaxBatchBytes || !_openBatch.TryAppend(_pendingEvents))
        {
            _openBatch = new EventBatch(_pendingEvents, offset, isShared: _watches.Count > 1);
            long minOffset = Math.Max(_totalDispatchedBytes, offset + MaxBatchBytes) - GetMaxQueuedBytes(_watches.Count);
            foreach (Watch watch in _watches)
            {
                if (!watch.TryEnqueue(_openBatch, minOffset))
                    overflowed.Add(watch);
            }
        }

        // Drop the reference to an oversized batch, so that the group does not keep it in memory.
        if (_totalDispatchedBytes - offset > MaxBatchBytes)
            _openBatch = null;
        _pendingBytes = 0;
        _pendingEvents.Clear();
        _pendingEvents.Capacity = Math.Min(_pendingEvents.Capacity, 4);
    }
}
