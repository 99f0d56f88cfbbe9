using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Events;
using Regatta.Storage;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// A watch on a key range of a table. It first catches up by reading the changelog, one page per call of <see cref="Next"/>. After that,
/// <see cref="TableWatches"/> pushes new events into its queue. If the queue overflows, the watch goes back to reading the changelog. A
/// slow client therefore uses little memory, delays no one, and misses no event that is still in the changelog.
/// </summary>
/// <remarks><see cref="Next"/> must not be called concurrently. All other members are thread-safe.</remarks>
internal sealed class Watch
{
    private const int MostBatches = 1024;
    private const int PageBytes = 64 << 10;

    // Small queued batches are merged into one message of up to this size. The merged batch must be serialized again, but that is cheaper
    // than sending several messages.
    private const int JoinedBytes = 2 << 10;

    // The size limit for a message whose events include previous values. These values can add a lot of data, so one changelog page might
    // need several messages.
    private const int PieceBytes = 256 << 10;

    // Events are split into messages of this size, because one revision can exceed what a client accepts in a message.
    private const int MessageBytes = 1 << 20;

    // After reading this many pages without a matching event, a watch yields to the other watches on its stream.
    private const int PagesInOneGo = 8;

    private readonly TableWatches _table;
    private readonly Action<Watch> _isReady;
    private readonly Lock _gate = new();
    private readonly Queue<EventBatch> _queue = new();
    private readonly PreviousValues? _previous;
    private readonly long _start;
    private long _skip;
    private bool _isScheduled;
    private bool _isLive;
    private bool _isProgressDue;
    private long _leastProgress;
    private WatchEnd? _end;
    private IChangeReader? _changes;
    private RevisionEvents _reading = new(null);

    /// <summary>Events left over for a later call of <c>Next</c>. Their previous values have not been looked up yet.</summary>
    private WatchItem.Events? _rest;

    /// <summary>The size of the events that <c>_rest</c> was split from. They can share one buffer, so all stay in memory.</summary>
    private long _splitBytes;

    /// <summary>The next revision that this watch needs.</summary>
    private long _next;

    /// <summary>
    /// The hash of the table's history before revision <c>_next</c>, or null if unknown. It is checked whenever the changelog is reopened,
    /// because a snapshot might have replaced the table's state.
    /// </summary>
    private ChainHash? _before;

    private bool _isProven;

    /// <summary>
    /// If the latest batch of events began in the middle of a revision, holds that revision and the number of its events returned before
    /// the batch. The watch restarts from here if the batch is not sent.
    /// </summary>
    private (long Revision, long Events) _beforeLast;

    /// <summary>
    /// If the latest batch of events ended in the middle of a revision, holds that revision and the number of its events returned so far.
    /// </summary>
    private (long Revision, long Events) _withLast;

    /// <summary>Whether the last item returned ended in the middle of a revision.</summary>
    private bool _isRevisionOpen;

    /// <param name="isReady">
    /// Called when <see cref="Next"/> might have an item, at most once between two calls of Next. Must not block.
    /// </param>
    internal Watch(TableWatches table, WatchedKeys keys, WatchStart start, Action<Watch> isReady)
    {
        _table = table;
        Keys = keys.Range;
        _previous = keys.WithPrevious ? table.OpenPrevious() : null;
        _start = start.Revision;
        _next = start.Revision;
        // Ignore the client's history hash if the watch starts at revision 1, because there is no earlier history to verify.
        _before = start.Revision > 1 ? start.Chain : null;
        _isProven = _before is null;
        _skip = start.Skip;
        _withLast = (start.Revision, start.Skip);
        _isReady = isReady;
    }

    public KeyRange Keys { get; }

    /// <summary>Whether the watch gets its next item from its in-memory queue, rather than from the changelog on disk.</summary>
    public bool IsFed
    {
        get
        {
            lock (_gate)
                return _queue.Count > 0 || _isLive;
        }
    }

    /// <summary>The bytes of a large revision that stay in memory between calls of <see cref="Next"/>, or 0. Not thread-safe.</summary>
    public long RetainedBytes =>
        Math.Max(_rest is null ? 0 : _splitBytes, _reading.RetainedBytes) + (_previous?.CachedBytes ?? 0)
            is > 2 * PieceBytes and var bytes ? bytes : 0;

    /// <summary>Whether the watch was closed. Used by <see cref="TableWatches"/> while holding its lock.</summary>
    internal bool IsClosed { get; set; }

    /// <summary>The next revision to deliver to this watch. <see cref="TableWatches"/> reads this while holding its own lock.</summary>
    internal long Awaited => Volatile.Read(ref _next);

    /// <summary>Whether a progress notification was requested and is still outstanding.</summary>
    internal bool IsProgressDue => Volatile.Read(ref _isProgressDue);

    /// <summary>Starts the watch, or resumes it after <see cref="Next"/> has paused at its <c>until</c> revision.</summary>
    public void Start() => Schedule();

    /// <summary>Ends the watch.</summary>
    public void Close()
    {
        _table.Leave(this);
        lock (_gate)
            _queue.Clear();
    }

    /// <summary>Requests a <see cref="WatchItem.Progress"/> notification. <c>Next</c> returns it after all pending events.</summary>
    /// <param name="least">The minimum revision to report. The table must already have reached it.</param>
    public void AskForProgress(long least = 0)
    {
        lock (_gate)
            (_isProgressDue, _leastProgress) = (true, Math.Max(least, _leastProgress));
        Schedule();
    }

    /// <summary>
    /// Returns the next item to send, or null if none is ready. It can block on a disk read, but never waits for new events.
    /// </summary>
    /// <param name="until">
    /// The last revision to deliver. If only later events remain, the watch returns a progress notification for this revision, and pauses
    /// until <see cref="Start"/> is called.
    /// </param>
    public WatchItem? Next(long until = long.MaxValue)
    {
        lock (_gate)
            _isScheduled = false;
        WatchItem? item = _rest ?? NextEvents();
        if (item is not WatchItem.Events all)
            return item;
        if (_rest is null)
            _splitBytes = all.Bytes;
        if (_table.Retracted is var retracted && all.Items[0].Revision < retracted)
            return Ended(new WatchEnd.Compacted(retracted));
        if (all.Items[0].Revision > until)
        {
            _rest = all;
            lock (_gate)
                _isProgressDue = false;
            return new WatchItem.Progress(until, Chain: null);
        }

        if (_rest is not null || _previous is not null || all.Items[^1].Revision > until || _splitBytes > MessageBytes)
            item = Piece(all, until);
        if (item is WatchItem.Events events)
            Count(events);
        return item;
    }

    /// <summary>
    /// Closes this watch and returns a new one that starts at the first unsent event. This lets the caller drop the unsent events to free
    /// memory, and read them again later.
    /// </summary>
    /// <param name="unsent">The events that the latest call of <see cref="Next"/> returned.</param>
    public Watch Again(WatchItem.Events unsent)
    {
        Close();
        WatchedRevision first = unsent.Items[0].In;
        long sent = _beforeLast.Revision == first.Number ? _beforeLast.Events : 0;
        Watch again = new(_table, new WatchedKeys(Keys, _previous is not null), new WatchStart(first.Number, sent, first.Before), _isReady);
        lock (_gate)
            (again._isProgressDue, again._leastProgress) = (_isProgressDue, _leastProgress);
        return again;
    }

    private void Count(WatchItem.Events events)
    {
        (_beforeLast, _isRevisionOpen) = (_withLast, !events.IsComplete);
        int ofLast = events.IsComplete ? 0 : events.Items.Count(change => change.Revision == events.Revision);
        _withLast =
            events.IsComplete ? default : (events.Revision, ofLast + (_beforeLast.Revision == events.Revision ? _beforeLast.Events : 0));
    }

    private WatchItem? NextEvents()
    {
        bool isLive;
        lock (_gate)
        {
            while (_queue.Count > 0)
            {
                if (Dequeue() is { } events)
                    return events;
            }

            if (_end is { } end)
                return new WatchItem.Ended(end);
            isLive = _isLive;
        }

        if (!isLive)
            return Read();
        return _table.Progress(this);
    }

    /// <summary>
    /// Returns as many events as fit into one message, with previous values if requested. Keeps the rest for the next call.
    /// </summary>
    private WatchItem Piece(WatchItem.Events events, long until)
    {
        try
        {
            ImmutableArray<WatchEvent> due =
                events.Revision <= until ? events.Items : [.. events.Items.TakeWhile(change => change.Revision <= until)];
            ImmutableArray<WatchEvent> piece = _previous is null ? First(due) : WithPrevious(due, _previous);
            // The previous values were read later than the events. Check that a snapshot with a different history has not replaced the
            // table in between.
            switch (_previous is null ? true : _table.Has(piece[^1].In))
            {
                case false:
                    return Ended(new WatchEnd.Replaced());
                case null:
                    piece = [.. piece.Select(static change => change with { Previous = PreviousValues.NotKept(change) })];
                    break;
            }

            // More items might be waiting after this message, so schedule another call to Next.
            Schedule();
            if (piece.Length == events.Items.Length)
            {
                _rest = null;
                _previous?.Forget();
                return events.With(piece);
            }

            _rest = events.With(events.Items[piece.Length..]);
            WatchedRevision last = piece[^1].In;
            bool isComplete = _rest.Items[0].Revision > last.Number;
            return new WatchItem.Events(piece, last.Number, isComplete, isComplete ? last.Chain : last.Before);
        }
        catch (TableClosedException)
        {
            return Ended(new WatchEnd.Replaced());
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            return Ended(new WatchEnd.Failed(e));
        }
    }

    private static ImmutableArray<WatchEvent> First(ImmutableArray<WatchEvent> events)
    {
        long sent = events[0].Bytes;
        int count = 1;
        while (count < events.Length && (sent += events[count].Bytes) <= MessageBytes)
            count++;
        return events[..count];
    }

    /// <summary>
    /// Adds previous values to as many events as fit into one message. Also limits the bytes read from the changelog, so that other watches
    /// of the stream get their turn.
    /// </summary>
    private static ImmutableArray<WatchEvent> WithPrevious(ImmutableArray<WatchEvent> events, PreviousValues previous)
    {
        ImmutableArray<WatchEvent>.Builder piece = ImmutableArray.CreateBuilder<WatchEvent>(events.Length);
        long sent = 0;
        long before = previous.BytesRead;
        foreach (WatchEvent change in events)
        {
            WatchEvent full = change with { Previous = previous.Of(change) };
            sent += full.Bytes + (full.Previous?.Value.Length ?? 0);
            if (piece.Count > 0 && Math.Max(sent, previous.BytesRead - before) > PieceBytes)
                break;
            piece.Add(full);
        }

        return piece.DrainToImmutable();
    }

    /// <summary>
    /// Dequeues the events of one or more whole revisions. Returns null if all of them precede this watch's position. Call with the lock
    /// held.
    /// </summary>
    private WatchItem.Events? Dequeue()
    {
        long limit = _queue.Peek().Offset + JoinedBytes;
        WatchItem.Events events = _queue.Dequeue().Take();
        while (_queue.TryPeek(out EventBatch? next) && next.Offset < limit && next.Offset + next.Take().Bytes <= limit)
            events = WatchItem.Events.OfRevisions(events.Items.AddRange(_queue.Dequeue().Take().Items));
        if (events.Revision < _next)
            return null;
        if (events.Items[0].Revision < _next || (_skip > 0 && _next == _start))
            events = events.With([.. events.Items.Where(change => change.Revision >= _next && Wants(change))]);
        (_next, _before) = (events.Revision + 1, events.Chain);
        if (_queue.Count > 0 || !_isLive || _isProgressDue)
            ScheduleLocked();
        return events.Items.IsEmpty ? null : events;
    }

    /// <summary>
    /// Reads the next page of events from the changelog. Once the watch has caught up, it switches to the reader that the table's watches
    /// share.
    /// </summary>
    private WatchItem? Read()
    {
        try
        {
            for (int pages = 0; pages < PagesInOneGo; pages++)
            {
                ChangelogRead page = ReadPage();
                // Check for a history break after the read, because the read itself might have crossed one.
                if (_table.Break is var jump && _next < jump && page is not ChangelogRead.Compacted)
                    return Ended(new WatchEnd.Compacted(jump));
                switch (page)
                {
                    case ChangelogRead.Records { Items: [var first, ..] } when !_reading.Continues(first):
                        return Ended(Strayed());
                    case ChangelogRead.Records { Items: var records } when Events(records) is { } events:
                        // Try to switch from reading the changelog to having TableWatches push the events. Do not wait for the end of the
                        // changelog, because under steady writes the watch might never reach it.
                        if (_reading.IsComplete && _table.TryRejoin(this, new WatchPosition(_next, _before, _isProven)))
                            _changes = null;
                        Schedule();
                        return events;
                    // The previous message told the client that more events of its revision could follow, but none of the rest matched the
                    // watched keys. Send a progress notification to mark the revision as complete.
                    case ChangelogRead.Records when _isRevisionOpen && _next > _withLast.Revision:
                        _isRevisionOpen = false;
                        Schedule();
                        return new WatchItem.Progress(_next - 1, _before);
                    case ChangelogRead.Compacted compacted:
                        return Ended(new WatchEnd.Compacted(compacted.Oldest));
                    case ChangelogRead.CaughtUp:
                        Joining joining = _table.Join(this, new WatchPosition(_next, _before, _isProven));
                        if (joining == Joining.OtherHistory)
                            return Ended(Strayed());
                        if (joining == Joining.NotYet)
                            break;
                        _changes = null;
                        return null;
                }
            }

            Schedule();
            return null;
        }
        catch (TableClosedException)
        {
            return Ended(new WatchEnd.Replaced());
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            return Ended(new WatchEnd.Failed(e));
        }
    }

    private ChangelogRead ReadPage()
    {
        if (_changes is null)
        {
            _changes = _table.Open(_next);
            _reading = new RevisionEvents(_before);
        }

        return _changes.Read(PageBytes);
    }

    /// <summary>
    /// Returns the reason for ending a watch whose history hash does not match the changelog. If the hash matched earlier, the table's
    /// state has since been replaced. Otherwise the client resumed with a hash from a different history.
    /// </summary>
    private WatchEnd Strayed() => _isProven ? new WatchEnd.Replaced() : new WatchEnd.OtherHistory();

    private WatchItem.Events? Events(ImmutableArray<StoredChange> records)
    {
        List<WatchEvent> all = [];
        foreach (StoredChange record in records)
            _reading.Take(record, all);
        _isProven = true;
        if (_reading.IsComplete)
            (_next, _before) = (_reading.Revision + 1, _reading.Chain);
        ImmutableArray<WatchEvent> ours = [.. all.Where(Wants)];
        // Copy a small part of a large record, or the events would keep all of it in memory.
        if (records[0].Record.Length is > PageBytes and var length && ours.Sum(static change => (long)change.Bytes) < length / 2)
            ours = [.. ours.Select(static change => change with { Key = change.Key.ToArray(), Value = change.Value.ToArray() })];
        return ours.IsEmpty ? null : new WatchItem.Events(ours, _reading.Revision, _reading.IsComplete, _reading.Chain);
    }

    private bool Wants(WatchEvent change)
    {
        if (!Keys.Contains(change.Key.Span))
            return false;
        if (change.Revision != _start || _skip == 0)
            return true;
        _skip--;
        return false;
    }

    private WatchItem.Ended Ended(WatchEnd end)
    {
        lock (_gate)
            _end = end;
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
        _isReady(this);
    }

    /// <summary>
    /// Switches this watch from reading the changelog itself to receiving events through its queue. Called by <see cref="TableWatches"/>
    /// while holding its lock.
    /// </summary>
    internal void GoLive()
    {
        lock (_gate)
        {
            _isLive = true;
            if (_isProgressDue)
                ScheduleLocked();
        }
    }

    /// <summary>
    /// Whether a changelog record continues the history that this watch has seen. Called by <see cref="TableWatches"/> while holding its
    /// lock.
    /// </summary>
    internal bool IsContinuedBy(StoredChange record)
    {
        lock (_gate)
        {
            bool continues = _next <= record.Revision && new RevisionEvents(_before).Continues(record);
            _isProven |= continues;
            return continues;
        }
    }

    /// <summary>Queues a batch of events for this watch. Called by <see cref="TableWatches"/> while holding its lock.</summary>
    /// <param name="oldest">
    /// A byte offset in the stream of events, which limits how far the watch can lag. The queue counts as full if its first batch starts
    /// before this offset.
    /// </param>
    /// <returns>False if the queue is full. The caller must then call <see cref="FallBehind"/>.</returns>
    internal bool Offer(EventBatch batch, long oldest)
    {
        lock (_gate)
        {
            if (_queue.Count == MostBatches || (_queue.Count > 0 ? _queue.Peek() : batch).Offset < oldest)
                return false;
            _queue.Enqueue(batch);
            ScheduleLocked();
            return true;
        }
    }

    /// <summary>
    /// Detaches this watch from the shared reader and clears its queue. The watch then reads the changelog on its own. It resumes at the
    /// first queued event, or at the shared reader's revision if the queue was empty. Called by <see cref="TableWatches"/> while holding
    /// its lock.
    /// </summary>
    internal void FallBehind(RevisionEvents reading)
    {
        lock (_gate)
        {
            (long revision, ChainHash? before) =
                _queue.TryPeek(out EventBatch? unsent) ? (unsent.First.Number, unsent.First.Before) : (reading.Revision, reading.Before);
            if (revision > _next || (revision == _next && _before is null))
                (_next, _before) = (revision, before);
            _isLive = false;
            _queue.Clear();
            ScheduleLocked();
        }
    }

    /// <summary>
    /// Ends this watch with the given reason. Called by <see cref="TableWatches"/>, under its lock, when it can no longer deliver events to
    /// this watch.
    /// </summary>
    internal void Fail(WatchEnd end)
    {
        lock (_gate)
        {
            _isLive = false;
            _end ??= end;
            ScheduleLocked();
        }
    }

    /// <summary>
    /// Returns a progress notification if one was requested and all queued events were sent, otherwise null. Called by
    /// <see cref="TableWatches"/> while holding its lock.
    /// </summary>
    /// <param name="next">The next revision that <c>TableWatches</c> will deliver to its watches.</param>
    /// <param name="before">The hash of the table's history at revision <c>next - 1</c>, or null if unknown.</param>
    internal WatchItem.Progress? TakeProgress(long next, ChainHash? before)
    {
        lock (_gate)
        {
            if (!_isProgressDue || !_isLive || IsClosed || _queue.Count > 0 || Math.Max(next, _next) <= _leastProgress)
                return null;
            _isProgressDue = false;
            return next >= _next ? new WatchItem.Progress(next - 1, before) : new WatchItem.Progress(_next - 1, _before);
        }
    }
}
