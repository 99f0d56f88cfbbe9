using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

// The queue of a watch that has caught up. TableWatches fills it, and detaches the watch if it overflows.
internal sealed partial class Watch
{
    private const int MaxQueuedBatches = 1024;

    // Small queued batches are merged into one message of up to this size. The merged batch must be serialized again, but that is cheaper
    // than sending several messages.
    private const int MaxMergedBytes = 2 << 10;

    /// <summary>Returns whole revisions, or null if they all precede this watch's position. Call with the lock held.</summary>
    private WatchItem? Dequeue(long maxRevision)
    {
        EventBatch first = _undeliveredBatches.Peek();
        WatchItem.Events events = first.Seal();
        if (events.Revision > maxRevision)
            return TakeFirstRevisions(events, maxRevision);
        _undeliveredBatches.Dequeue();
        while (_undeliveredBatches.TryPeek(out EventBatch? next) && CanMerge(next, first.ByteOffset + MaxMergedBytes, maxRevision))
            events = WatchItem.Events.FromRevisions(events.Items.AddRange(_undeliveredBatches.Dequeue().Seal().Items));
        return AdvancePast(events);
    }

    private static bool CanMerge(EventBatch batch, long maxOffset, long maxRevision)
    {
        if (batch.ByteOffset >= maxOffset)
            return false;
        WatchItem.Events events = batch.Seal();
        return batch.ByteOffset + events.Bytes <= maxOffset && events.Revision <= maxRevision;
    }

    /// <summary>Takes a part of a batch that stays in the queue, or pauses if that part has been sent. Call with the lock held.</summary>
    private WatchItem? TakeFirstRevisions(WatchItem.Events batch, long maxRevision)
    {
        ImmutableArray<WatchEvent> due =
            [.. batch.Items.Where(change => change.Revision >= _nextRevision && change.Revision <= maxRevision)];
        return due.IsEmpty ? PauseAt(maxRevision) : AdvancePast(WatchItem.Events.FromRevisions(due));
    }

    /// <summary>Returns those of the queue's events that the watch has yet to deliver, if any. Call with the lock held.</summary>
    private WatchItem.Events? AdvancePast(WatchItem.Events events)
    {
        if (events.Revision < _nextRevision)
            return null;
        if (events.Items[0].Revision < _nextRevision || (_eventsToSkip > 0 && _nextRevision == _start.Revision))
            events = events.With([.. events.Items.Where(change => change.Revision >= _nextRevision && ShouldDeliver(change))]);
        (_nextRevision, _previousChain) = (events.Revision + 1, events.Chain);
        if (_undeliveredBatches.Count > 0 || !_isSynced || _isProgressDue)
            ScheduleLocked();
        return events.Items.IsEmpty ? null : events;
    }

    /// <summary>Called by <see cref="TableWatches"/> while holding its lock.</summary>
    internal void MarkSynced()
    {
        lock (_gate)
        {
            _isSynced = true;
            _isAwaitingScan = false;
            _scanResult = null;
            if (_isProgressDue)
                ScheduleLocked();
        }
    }

    /// <summary>Whether the first record of a revision continues the history that the watch has seen.</summary>
    internal bool IsContinuedBy(StoredChange record)
    {
        lock (_gate)
        {
            bool continues = _nextRevision <= record.Revision && new RevisionEventDecoder(_previousChain).ContinuesHistory(record);
            _isHistoryVerified |= continues;
            return continues;
        }
    }

    /// <summary>Called by <see cref="TableWatches"/> while holding its lock.</summary>
    /// <param name="minOffset">
    /// A byte offset in the stream of events, which limits how far the watch can lag. The queue counts as full if its first batch starts
    /// before this offset.
    /// </param>
    /// <returns>False if the queue is full. The caller must then call <see cref="MarkUnsynced"/>.</returns>
    internal bool TryEnqueue(EventBatch batch, long minOffset)
    {
        lock (_gate)
        {
            if (_undeliveredBatches.Count == MaxQueuedBatches
                || (_undeliveredBatches.Count > 0 ? _undeliveredBatches.Peek() : batch).ByteOffset < minOffset)
                return false;
            _undeliveredBatches.Enqueue(batch);
            ScheduleLocked();
            return true;
        }
    }

    /// <summary>
    /// Detaches this watch from the shared reader and clears its queue. The watch then reads the changelog on its own. It resumes at the
    /// first queued event, or at the shared reader's revision if the queue was empty. Called by <see cref="TableWatches"/> while holding
    /// its lock.
    /// </summary>
    /// <param name="hasEvents">Whether the revision at which the watch resumes is known to have events for it.</param>
    internal void MarkUnsynced(RevisionEventDecoder decoder, bool hasEvents)
    {
        lock (_gate)
        {
            (long revision, ChainHash? previousChain) = (decoder.Revision, decoder.PreviousChain);
            if (_undeliveredBatches.TryPeek(out EventBatch? unsent))
                (revision, previousChain) = (unsent.FirstRevision.Number, unsent.FirstRevision.PreviousChain);
            if (revision > _nextRevision || (revision == _nextRevision && _previousChain is null))
                (_nextRevision, _previousChain) = (revision, previousChain);
            _isSynced = false;
            _readsNextPageAlone = hasEvents;
            _undeliveredBatches.Clear();
            ScheduleLocked();
        }
    }

    /// <summary>Called by <see cref="TableWatches"/> while holding its lock.</summary>
    internal void Fail(WatchEndReason end)
    {
        lock (_gate)
        {
            _isSynced = false;
            _endReason ??= end;
            ScheduleLocked();
        }
    }

    /// <summary>
    /// Returns a progress notification if one was requested and all queued events were sent, otherwise null. Called by
    /// <see cref="TableWatches"/> while holding its lock.
    /// </summary>
    /// <param name="next">The next revision that <c>TableWatches</c> will deliver to its watches.</param>
    /// <param name="previousChain">The hash of the table's history at revision <c>next - 1</c>, or null if unknown.</param>
    internal WatchItem.Progress? TakeProgress(long next, ChainHash? previousChain)
    {
        lock (_gate)
        {
            if (!_isProgressDue || IsClosed)
                return null;
            bool hasDeliveredAll = _isSynced && _undeliveredBatches.Count == 0;
            if (!hasDeliveredAll || Math.Max(next, _nextRevision) <= _minProgressRevision)
                return null;
            _isProgressDue = false;
            if (next >= _nextRevision)
                return new WatchItem.Progress(next - 1, previousChain);
            return new WatchItem.Progress(_nextRevision - 1, _previousChain);
        }
    }
}
