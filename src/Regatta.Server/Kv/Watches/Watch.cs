using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// A watch on a key range of a table. It first catches up from the changelog, with the help of a <see cref="CatchUpScanner"/>. After that,
/// <see cref="TableWatches"/> pushes new events into its queue. If the queue overflows, the watch goes back to reading the changelog. A
/// slow client therefore uses little memory, delays no one, and misses no event that is still in the changelog.
/// </summary>
/// <remarks><see cref="Next"/> must not be called concurrently. All other members are thread-safe.</remarks>
internal sealed partial class Watch
{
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
}
