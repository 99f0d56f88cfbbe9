using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Events;
using Regatta.Storage;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// A watch on a key range of a table. It first catches up from the changelog, with the help of a <see cref="CatchUpScanner"/>. After that,
/// <see cref="TableWatches"/> pushes new events into its queue. If the queue overflows, the watch goes back to reading the changelog. A
/// slow client therefore uses little memory, delays no one, and misses no event that is still in the changelog.
/// </summary>
/// <remarks><see cref="Next"/> must not be called concurrently. All other members are thread-safe.</remarks>
internal sealed partial class Watch
{
    private const int MaxQueuedBatches = 1024;
    private const int ChangelogPageBytes = 64 << 10;

    // A read of this many bytes returns exactly one record.
    private const int OneRecord = 1;

    // Small queued batches are merged into one message of up to this size. The merged batch must be serialized again, but that is cheaper
    // than sending several messages.
    private const int MaxMergedBytes = 2 << 10;

    // The size limit for a message whose events include previous values. These values can add a lot of data, so one changelog page might
    // need several messages.
    private const int MaxBytesWithPrevious = 256 << 10;

    // Events are split into messages of this size, because one revision can exceed what a client accepts in a message.
    private const int MaxMessageBytes = 1 << 20;

    // After reading this many pages without a matching event, a watch yields to the other watches on its stream.
    private const int MaxPagesPerCall = 8;

    private readonly TableWatches _tableWatches;
    private readonly Action<Watch> _onReady;
    private readonly Lock _gate = new();
    private readonly Queue<EventBatch> _undeliveredBatches = new();
    private readonly PreviousValueReader? _previousValueReader;
    private readonly WatchStart _start;
    private long _eventsToSkip;
    private bool _isScheduled;
    private bool _isSynced;
    private bool _isProgressDue;
    private long _minProgressRevision;
    private WatchEndReason? _endReason;
    private IChangeReader? _changelogReader;
    private RevisionEventDecoder _decoder = new(null);

    /// <summary>Events left over for a later call of <c>Next</c>. Their previous values have not been looked up yet.</summary>
    private WatchItem.Events? _leftoverEvents;

    /// <summary>
    /// The size of the events that <c>_leftoverEvents</c> was split from. They can share one buffer, so all stay in memory.
    /// </summary>
    private long _leftoverBufferBytes;

    private long _nextRevision;

    /// <summary>
    /// The hash of the table's history before revision <c>_nextRevision</c>, or null if unknown. It is checked whenever the changelog is
    /// reopened, because a snapshot might have replaced the table's state.
    /// </summary>
    private ChainHash? _previousChain;

    private bool _isHistoryVerified;

    /// <summary>
    /// If the latest batch of events began in the middle of a revision, holds that revision and the number of its events returned before
    /// the batch. The watch restarts from here if the batch is not sent.
    /// </summary>
    private (long Revision, long EventCount) _lastBatchStart;

    /// <summary>
    /// If the latest batch of events ended in the middle of a revision, holds that revision and the number of its events returned so far.
    /// </summary>
    private (long Revision, long EventCount) _lastBatchEnd;

    /// <summary>Whether the last item returned ended in the middle of a revision.</summary>
    private bool _isMidRevision;

    /// <param name="onReady">
    /// Called when <see cref="Next"/> might have an item, at most once between two calls of Next. Must not block.
    /// </param>
    internal Watch(TableWatches table, WatchSubscription keys, WatchStart start, Action<Watch> onReady)
    {
        _tableWatches = table;
        Subscription = keys;
        _previousValueReader = keys.WithPrevious ? table.OpenPreviousValues() : null;
        _start = start;
        _nextRevision = start.Revision;
        // Ignore the client's history hash if the watch starts at revision 1, because there is no earlier history to verify.
        _previousChain = start.Revision > 1 ? start.Chain : null;
        _isHistoryVerified = _previousChain is null;
        _eventsToSkip = start.EventsToSkip;
        _lastBatchEnd = (start.Revision, start.EventsToSkip);
        _onReady = onReady;
    }

    public WatchSubscription Subscription { get; }

    /// <summary>Whether the watch gets its next item from its in-memory queue, rather than from the changelog on disk.</summary>
    public bool ReadsFromQueue
    {
        get
        {
            lock (_gate)
                return _undeliveredBatches.Count > 0 || _isSynced;
        }
    }

    /// <summary>
    /// The bytes that stay in memory between calls of <see cref="Next"/>, or 0 if they need no reservation. They are those of a large
    /// revision, or of events whose previous values take several messages. Not thread-safe.
    /// </summary>
    public long RetainedBytes
    {
        get
        {
            long eventBytes = Math.Max(_leftoverEvents is null ? 0 : _leftoverBufferBytes, _decoder.RetainedBytes);
            long bytes = eventBytes + (_previousValueReader?.CachedBytes ?? 0);
            return bytes > IReplyMemoryBudget.MaxUnreservedBytes ? bytes : 0;
        }
    }

    /// <summary>Set by <see cref="TableWatches"/> while holding its lock.</summary>
    internal bool IsClosed { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary><see cref="TableWatches"/> reads this while holding its own lock.</summary>
    internal long NextRevision => Volatile.Read(ref _nextRevision);

    internal bool IsProgressDue => Volatile.Read(ref _isProgressDue);

    /// <summary>Starts the watch, or resumes it after <see cref="Next"/> has paused at its <c>maxRevision</c> revision.</summary>
    public void Start() => Schedule();

    public void Close()
    {
        _tableWatches.CloseWatch(this);
        lock (_gate)
            _undeliveredBatches.Clear();
    }

    /// <summary>Requests a <see cref="WatchItem.Progress"/> notification. <c>Next</c> returns it after all pending events.</summary>
    /// <param name="minRevision">The minimum revision to report. The table must already have reached it.</param>
    public void RequestProgress(long minRevision = 0)
    {
        lock (_gate)
            (_isProgressDue, _minProgressRevision) = (true, Math.Max(minRevision, _minProgressRevision));
        Schedule();
    }

    /// <summary>Returns null if no item is ready. It can block on a disk read, but never waits for new events.</summary>
    /// <param name="maxRevision">
    /// The last revision to deliver. If only later events remain, the watch returns a progress notification for this revision, and pauses
    /// until <see cref="Start"/> is called. The later events stay in the queue or the changelog, so a paused watch takes no extra memory.
    /// </param>
    public WatchItem? Next(long maxRevision = long.MaxValue)
    {
        lock (_gate)
            _isScheduled = false;
        WatchItem? item = _leftoverEvents ?? NextEvents(maxRevision);
        if (item is not WatchItem.Events batch)
            return item;
        if (_leftoverEvents is null)
            _leftoverBufferBytes = batch.Bytes;
        if (_tableWatches.MinWatchRevision is var retracted && batch.Items[0].Revision < retracted)
            return EndWith(new WatchEndReason.Compacted(retracted));
        if (batch.Items[0].Revision > maxRevision)
        {
            _leftoverEvents = batch;
            _previousValueReader?.ClearCache();
            return PauseAt(maxRevision);
        }

        if (_leftoverEvents is not null || _previousValueReader is not null || batch.Items[^1].Revision > maxRevision
            || _leftoverBufferBytes > MaxMessageBytes)
            item = NextFragment(batch, maxRevision);
        if (item is WatchItem.Events events)
            RecordBatch(events);
        return item;
    }

    /// <summary>
    /// Closes this watch and returns a new one that starts at the first unsent event. This lets the caller drop the unsent events to free
    /// memory, and read them again later.
    /// </summary>
    /// <param name="unsent">The events that the latest call of <see cref="Next"/> returned.</param>
    public Watch RestartFrom(WatchItem.Events unsent)
    {
        Close();
        WatchedRevision first = unsent.Items[0].RevisionInfo;
        long sentCount = _lastBatchStart.Revision == first.Number ? _lastBatchStart.EventCount : 0;
        WatchStart start = _start with { Revision = first.Number, EventsToSkip = sentCount, Chain = first.PreviousChain };
        Watch restarted = new(_tableWatches, Subscription, start, _onReady);
        restarted._readsNextPageAlone = true;
        lock (_gate)
            (restarted._isProgressDue, restarted._minProgressRevision) = (_isProgressDue, _minProgressRevision);
        return restarted;
    }

    private void RecordBatch(WatchItem.Events events)
    {
        (_lastBatchStart, _isMidRevision) = (_lastBatchEnd, !events.IsRevisionComplete);
        if (events.IsRevisionComplete)
        {
            _lastBatchEnd = default;
            return;
        }

        int partialCount = events.Items.Count(change => change.Revision == events.Revision);
        long earlierCount = _lastBatchStart.Revision == events.Revision ? _lastBatchStart.EventCount : 0;
        _lastBatchEnd = (events.Revision, partialCount + earlierCount);
    }

    private WatchItem.Progress PauseAt(long revision)
    {
        lock (_gate)
            _isProgressDue = false;
        return new WatchItem.Progress(revision, Chain: null);
    }

    private WatchItem? NextEvents(long maxRevision)
    {
        bool isSynced;
        lock (_gate)
        {
            while (_undeliveredBatches.Count > 0)
            {
                if (Dequeue(maxRevision) is { } item)
                    return item;
            }

            if (_endReason is { } end)
                return new WatchItem.Ended(end);
            if (_isAwaitingScan)
                return null;
            isSynced = _isSynced;
        }

        if (!isSynced)
            return ReadChangelog(maxRevision);
        return _tableWatches.TakeProgress(this);
    }

    /// <summary>Returns as many events as fit into one message, and keeps the rest for the next call.</summary>
    private WatchItem NextFragment(WatchItem.Events events, long maxRevision)
    {
        try
        {
            ImmutableArray<WatchEvent> eligible =
                events.Revision <= maxRevision ? events.Items : [.. events.Items.TakeWhile(change => change.Revision <= maxRevision)];
            ImmutableArray<WatchEvent> fragment =
                _previousValueReader is null ? TakeFitting(eligible) : WithPrevious(eligible, _previousValueReader);
            // The previous values were read later than the events. Check that a snapshot with a different history has not replaced the
            // table in between.
            WatchedRevision last = fragment[^1].RevisionInfo;
            switch (_previousValueReader is null ? true : _tableWatches.IsInHistory(last.Number, last.Chain))
            {
                case false:
                    return EndWith(new WatchEndReason.Replaced());
                case null:
                    fragment =
                        [.. fragment.Select(static change => change with { Previous = PreviousValueReader.CompactedPlaceholder(change) })];
                    break;
            }

            // More items might be waiting after this message, so schedule another call to Next.
            Schedule();
            if (fragment.Length == events.Items.Length)
            {
                _leftoverEvents = null;
                _previousValueReader?.ClearCache();
                return events.With(fragment);
            }

            _leftoverEvents = events.With(events.Items[fragment.Length..]);
            bool isComplete = _leftoverEvents.Items[0].Revision > last.Number;
            return new WatchItem.Events(fragment, last.Number, isComplete, isComplete ? last.Chain : last.PreviousChain);
        }
        catch (TableClosedException)
        {
            return EndWith(new WatchEndReason.Replaced());
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            return EndWith(new WatchEndReason.Failed(e));
        }
    }

    private static ImmutableArray<WatchEvent> TakeFitting(ImmutableArray<WatchEvent> events)
    {
        long bytes = events[0].MemoryBytes;
        int count = 1;
        while (count < events.Length && (bytes += events[count].MemoryBytes) <= MaxMessageBytes)
            count++;
        return events[..count];
    }

    /// <summary>
    /// Adds previous values to as many events as fit into one message. Also limits the bytes read from the changelog, so that other watches
    /// of the stream get their turn.
    /// </summary>
    private static ImmutableArray<WatchEvent> WithPrevious(ImmutableArray<WatchEvent> events, PreviousValueReader previous)
    {
        ImmutableArray<WatchEvent>.Builder fragment = ImmutableArray.CreateBuilder<WatchEvent>(events.Length);
        long bytes = 0;
        long bytesReadBefore = previous.BytesRead;
        foreach (WatchEvent change in events)
        {
            WatchEvent full = change with { Previous = previous.Find(change) };
            bytes += full.MemoryBytes + (full.Previous?.Value.Length ?? 0);
            if (fragment.Count > 0 && Math.Max(bytes, previous.BytesRead - bytesReadBefore) > MaxBytesWithPrevious)
                break;
            fragment.Add(full);
        }

        return fragment.DrainToImmutable();
    }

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

    /// <summary>Reads the next page of events. Once the watch has caught up, it joins the shared reader.</summary>
    private WatchItem? ReadChangelog(long maxRevision)
    {
        try
        {
            for (int pages = 0; pages < MaxPagesPerCall; pages++)
            {
                bool isPastMaxRevision = _nextRevision > maxRevision && IsBetweenRevisions;
                if (isPastMaxRevision && _isHistoryVerified)
                    return PauseAt(maxRevision);
                if (TakeScannedEvents() is { } scanned)
                {
                    Schedule();
                    return scanned;
                }

                int maxBytes = PlanRead();
                if (maxBytes == 0)
                    return null;
                ChangelogRead page = OpenChangelog().Read(maxBytes);
                // Check for a history break after the read, because the read itself might have crossed one.
                if (IsBeforeBreak && IsEndedBy(page))
                    return EndWith(new WatchEndReason.Compacted(_tableWatches.HistoryBreakRevision));
                switch (page)
                {
                    case ChangelogRead.Records { Items: [var first, ..] } when !_decoder.ContinuesHistory(first):
                        return EndWith(HistoryMismatch());
                    case ChangelogRead.Records { Items: [var first, ..] } when BeginsRevisionAfter(first, maxRevision):
                        _changelogReader = null;
                        return PauseAt(maxRevision);
                    case ChangelogRead.Records { Items: var records } when DecodeEvents(records, maxBytes, maxRevision) is { } events:
                        // Try to switch from reading the changelog to having TableWatches push the events. Do not wait for the end of the
                        // changelog, because under steady writes the watch might never reach it.
                        if (_decoder.IsRevisionComplete
                            && _tableWatches.TryRejoin(this, new WatchPosition(_nextRevision, _previousChain, _isHistoryVerified)))
                            _changelogReader = null;
                        Schedule();
                        return events;
                    // The previous message told the client that more events of its revision could follow, but none of the rest matched the
                    // watched keys. Send a progress notification to mark the revision as complete.
                    case ChangelogRead.Records when _isMidRevision && _nextRevision > _lastBatchEnd.Revision:
                        _isMidRevision = false;
                        Schedule();
                        return new WatchItem.Progress(_nextRevision - 1, _previousChain);
                    case ChangelogRead.Compacted compacted:
                        return EndWith(new WatchEndReason.Compacted(compacted.OldestRevision));
                    case ChangelogRead.CaughtUp when IsFromOtherHistory():
                        return EndWith(HistoryMismatch());
                    case ChangelogRead.CaughtUp:
                        WatchJoinResult result =
                            _tableWatches.JoinSharedReader(this, new WatchPosition(_nextRevision, _previousChain, _isHistoryVerified));
                        if (result == WatchJoinResult.OtherHistory)
                            return EndWith(HistoryMismatch());
                        if (result == WatchJoinResult.Behind)
                            break;
                        _changelogReader = null;
                        return null;
                }
            }

            Schedule();
            return null;
        }
        catch (TableClosedException)
        {
            return EndWith(new WatchEndReason.Replaced());
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            return EndWith(new WatchEndReason.Failed(e));
        }
    }

    /// <summary>Checks the client's hash if no record follows it yet. The next record would show the same, but might never come.</summary>
    private bool IsFromOtherHistory()
    {
        long revision = _nextRevision - 1;
        if (_isHistoryVerified || _previousChain is not { } chain)
            return false;
        return _tableWatches.HasReached(revision) && _tableWatches.IsInHistory(revision, chain) == false;
    }

    private IChangeReader OpenChangelog()
    {
        if (_changelogReader is null)
        {
            _changelogReader = _tableWatches.OpenChanges(_nextRevision);
            _decoder = new RevisionEventDecoder(_previousChain);
        }

        return _changelogReader;
    }

    /// <summary>
    /// If the hash matched earlier, the table's state has since been replaced. Otherwise the client resumed with a hash from a different
    /// history.
    /// </summary>
    private WatchEndReason HistoryMismatch() => _isHistoryVerified ? new WatchEndReason.Replaced() : new WatchEndReason.OtherHistory();

    private static bool BeginsRevisionAfter(in StoredChange record, long revision) => record.Revision > revision && record.Part == 0;

    private WatchItem.Events? DecodeEvents(ImmutableArray<StoredChange> records, int maxBytes, long maxRevision)
    {
        List<WatchEvent> decoded = [];
        foreach (StoredChange record in records)
        {
            if (BeginsRevisionAfter(record, maxRevision))
            {
                // A new reader will read the rest of the page again.
                _changelogReader = null;
                break;
            }

            _decoder.Decode(record, decoded);
        }

        _isHistoryVerified = true;
        if (_decoder.IsRevisionComplete)
            (_nextRevision, _previousChain) = (_decoder.Revision + 1, _decoder.Chain);
        ImmutableArray<WatchEvent> matching = [.. decoded.Where(ShouldDeliver)];
        if (maxBytes != OneRecord)
            _readsNextPageAlone = !matching.IsEmpty && matching.Length * ScanResult.DenseRatio >= decoded.Count;
        // Copy a small part of a large record, or the events would keep all of it in memory.
        if (records[0].Record.Length is > ChangelogPageBytes and var length
            && matching.Sum(static change => (long)change.MemoryBytes) < length / 2)
            matching = [.. matching.Select(static change => change with { Key = change.Key.ToArray(), Value = change.Value.ToArray() })];
        return matching.IsEmpty ? null : new WatchItem.Events(matching, _decoder.Revision, _decoder.IsRevisionComplete, _decoder.Chain);
    }

    private bool ShouldDeliver(WatchEvent change)
    {
        if (!Subscription.Matches(change))
            return false;
        if (change.Revision != _start.Revision || _eventsToSkip == 0)
            return true;
        _eventsToSkip--;
        return false;
    }

    private WatchItem.Ended EndWith(WatchEndReason end)
    {
        lock (_gate)
            _endReason = end;
        return new WatchItem.Ended(end);
    }

    private void Schedule()
    {
        lock (_gate)
            ScheduleLocked();
    }

    private void ScheduleLocked()
    {
        if (_isScheduled)
            return;
        _isScheduled = true;
        _onReady(this);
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
