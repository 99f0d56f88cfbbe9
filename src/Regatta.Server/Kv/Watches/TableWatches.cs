using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Server.Events;
using Regatta.Tables;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Manages the watches of one table on this node (guarantee G8). Watches that have caught up share one changelog reader, which decodes each
/// new revision once and delivers its events to the matching watches. The reader runs only while it has watches. Thread-safe.
/// </summary>
internal sealed class TableWatches(ITableGroup group, CatchUpOptions catchUp, TimeProvider time) : IAsyncDisposable
{
    private static readonly TimeSpan RevisionRewindCheckInterval = TimeSpan.FromSeconds(1);

    private const int PageBytes = 256 << 10;

    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _stopping = new();
    private readonly SubscriptionIndex<WatchGroup> _groups = new();
    private readonly HashSet<Watch> _awaitingHistoryCheck = [];
    private readonly HashSet<Watch> _awaitingProgress = [];
    private readonly List<WatchGroup> _matchingGroups = [];
    private readonly List<WatchGroup> _groupsWithEvents = [];
    private readonly List<Watch> _toDetach = [];
    private RevisionEventDecoder _decoder = new(null);
    private Task _changelogTailTask = Task.CompletedTask;
    private CatchUpScanner? _scanner;
    private bool _isRunning;
    private bool _isDisposed;

    /// <summary>The next revision to deliver to the watches that have caught up.</summary>
    private long _nextRevision;

    public Watch Watch(WatchSubscription keys, WatchStart start, Action<Watch> onReady)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(start.Revision, 1, nameof(start));
        ArgumentOutOfRangeException.ThrowIfNegative(start.EventsToSkip, nameof(start));
        return new Watch(this, keys, start, onReady);
    }

    /// <summary>
    /// Stops the shared changelog reader and ends the watches that use it. A watch that is still catching up on its own ends later, when it
    /// tries to join the shared reader.
    /// </summary>
    public async ValueTask DisposeAsync()
    {
        Task tail;
        CatchUpScanner scanner = Scanner;
        lock (_gate)
        {
            _isDisposed = true;
            tail = _changelogTailTask;
            EndAll(new WatchEndReason.Replaced());
        }

        await _stopping.CancelAsync().ConfigureAwait(false);
        await Task.WhenAll(tail, scanner.Completion).ConfigureAwait(false);
        _stopping.Dispose();
    }

    internal CatchUpOptions CatchUp => catchUp;

    internal CatchUpScanner Scanner
    {
        get
        {
            lock (_gate)
                return _scanner ??= new CatchUpScanner(this, catchUp, time, _stopping.Token);
        }
    }

    /// <summary>The revision of the table's latest history break, or 0 if there is none.</summary>
    internal long HistoryBreakRevision => group.Reader.Break.Revision;

    internal Incarnation Incarnation => group.Reader.LastApplied.Incarnation;

    internal bool IsStaged => group.Reader.RevisionScheme.IsStaged;

    /// <inheritdoc cref="ITableReader.MinWatchRevision"/>
    internal long MinWatchRevision => group.Reader.MinWatchRevision;

    internal IChangeReader OpenChanges(long fromRevision) => group.Reader.OpenChanges(fromRevision, ChangeParts.WithRemovedKeys);

    internal bool HasReached(long revision) => group.Reader.Revision >= revision;

    /// <summary>Compares the chain hashes. Null if the revision was compacted.</summary>
    internal bool? IsInHistory(long revision, ChainHash chain)
    {
        ITableReader reader = group.Reader;
        if (revision > reader.Revision)
            return false;
        ChainHashLookup local = reader.ReadChainHash(revision);
        return local.Found ? local.Chain == chain : null;
    }

    internal PreviousValueReader OpenPreviousValues() => new(() => group.Reader);

    /// <summary>Tries to subscribe a caught-up watch to the shared changelog reader. Starts the reader if it is not running.</summary>
    internal WatchJoinResult JoinSharedReader(Watch watch, in WatchPosition position)
    {
        TaskCompletionSource? startSignal = null;
        lock (_gate)
        {
            if (_isDisposed)
                throw new TableClosedException("The watches of the table have ended.");
            if (watch.IsClosed)
                return WatchJoinResult.JoinedSharedReader;
            if (!_isRunning)
                startSignal = StartReader(position);
            // The events of a revision are collected as they are decoded, so a watch cannot join in the middle of it.
            long firstUnreadRevision = _decoder.IsRevisionComplete ? _nextRevision : _decoder.Revision + 1;
            if (firstUnreadRevision > position.NextRevision)
                return WatchJoinResult.Behind;
            bool isComparable = _nextRevision == position.NextRevision && _decoder.Chain is not null && position.PreviousChain is not null;
            if (isComparable && _decoder.Chain != position.PreviousChain)
                return WatchJoinResult.OtherHistory;
            if (!isComparable && position.PreviousChain is not null)
                _awaitingHistoryCheck.Add(watch);
            Add(watch);
            watch.MarkSynced();
        }

        // Start the shared reader outside the lock, because SetResult can run it synchronously on this thread.
        startSignal?.SetResult();
        return WatchJoinResult.JoinedSharedReader;
    }

    /// <summary>Fails if the shared reader is not running, or is already past the watch's position.</summary>
    internal bool TryRejoin(Watch watch, in WatchPosition position)
    {
        lock (_gate)
            return _isRunning && !_isDisposed && JoinSharedReader(watch, position) == WatchJoinResult.JoinedSharedReader;
    }

    internal void CloseWatch(Watch watch)
    {
        lock (_gate)
        {
            watch.IsClosed = true;
            Remove(watch);
        }
    }

    /// <summary>Returns a progress notification if one was requested and the watch has sent all of its events, otherwise null.</summary>
    internal WatchItem.Progress? TakeProgress(Watch watch)
    {
        lock (_gate)
        {
            WatchItem.Progress? progress = watch.TakeProgress(_nextRevision, _decoder.Chain);
            if (watch.IsProgressDue && !watch.IsClosed)
                _awaitingProgress.Add(watch);
            return progress;
        }
    }

    [SuppressMessage("Design", "CA1031", Justification = "Every error of the reader is reported to the watches.")]
    private async Task TailAsync(Task startSignal)
    {
        try
        {
            await startSignal.ConfigureAwait(false);
            IChangeReader changes = OpenChanges(_nextRevision);
            while (ContinueIfWatched())
            {
                if (!await WaitForNextRevisionAsync().ConfigureAwait(false))
                {
                    Stop(new WatchEndReason.Replaced());
                    return;
                }

                switch (changes.Read(PageBytes))
                {
                    case ChangelogRead.Records { Items: [var first, ..] } when !_decoder.ContinuesHistory(first):
                        Stop(new WatchEndReason.Replaced());
                        return;
                    case ChangelogRead.Records { Items: var records }:
                        DispatchAll(records);
                        break;
                    case ChangelogRead.Compacted compacted:
                        Stop(new WatchEndReason.Compacted(compacted.OldestRevision));
                        return;
                }
            }
        }
        catch (Exception e) when (e is TableClosedException or OperationCanceledException)
        {
            Stop(new WatchEndReason.Replaced());
        }
        catch (Exception e)
        {
            Stop(new WatchEndReason.Failed(e));
        }
    }

    /// <returns>False if the table was rolled back to before the last delivered revision, so that the next one might never come.</returns>
    private async ValueTask<bool> WaitForNextRevisionAsync()
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token);
        Task next = group.WaitForRevisionAsync(_nextRevision, cancellation.Token).AsTask();
        try
        {
            // Wake up periodically to check whether the table's revision has gone backwards. Keep awaiting the same task, because
            // cancelling and restarting the wait would throw several exceptions each time, for every idle table.
            while (await Task.WhenAny(next, Task.Delay(time.Align(RevisionRewindCheckInterval), time, cancellation.Token))
                .ConfigureAwait(false)
                != next)
            {
                cancellation.Token.ThrowIfCancellationRequested();
                if (group.Reader.Revision < _nextRevision - 1)
                    return false;
            }

            await next.ConfigureAwait(false);
            return true;
        }
        finally
        {
            CancelNow(cancellation);
        }
    }

    // Avoids CancelAsync, which continues on the thread pool. Simulation tests must stay on one thread.
    private static void CancelNow(CancellationTokenSource source) => source.Cancel();

    /// <summary>
    /// Starts the shared reader at the watch's position. If that is a future revision, starts right after the table's newest revision
    /// instead, so that watches with earlier positions can still join.
    /// </summary>
    private TaskCompletionSource StartReader(in WatchPosition position)
    {
        TaskCompletionSource startSignal = new();
        _nextRevision = Math.Min(position.NextRevision, group.Reader.Revision + 1);
        _decoder =
            new RevisionEventDecoder(_nextRevision == position.NextRevision && position.IsHistoryVerified ? position.PreviousChain : null);
        _groupsWithEvents.Clear();
        _isRunning = true;
        _changelogTailTask = TailAsync(startSignal.Task);
        return startSignal;
    }

    private bool ContinueIfWatched()
    {
        lock (_gate)
            return _isRunning = !_groups.IsEmpty;
    }

    private void Stop(WatchEndReason end)
    {
        lock (_gate)
        {
            _isRunning = false;
            EndAll(end);
        }
    }

    private void DispatchAll(ImmutableArray<StoredChange> records)
    {
        List<WatchEvent> events = [];
        lock (_gate)
        {
            foreach (StoredChange record in records)
            {
                // End watches only if a history break caused the jump in revisions. A staged release also skips revisions, but discards no
                // writes.
                if (record.Revision > _nextRevision && record.Revision <= HistoryBreakRevision)
                    EndWatchesAt(record);
                if (_awaitingHistoryCheck.Count > 0 && _decoder.IsRevisionComplete)
                    VerifyWatches(record);
                _decoder.Decode(record, events);
                foreach (WatchEvent change in events)
                    Collect(change);
                events.Clear();
                if (!_decoder.IsRevisionComplete)
                    continue;
                DispatchRevision();
                _nextRevision = _decoder.Revision + 1;
            }

            foreach (Watch watch in _awaitingProgress)
                watch.Start();
            _awaitingProgress.Clear();
        }
    }

    /// <summary>
    /// Verifies the watches whose history hash could not be compared with the table's when they joined. A watch passes if the given
    /// changelog record continues the history that the watch has seen.
    /// </summary>
    /// <param name="first">The first record of a revision.</param>
    private void VerifyWatches(StoredChange first) => _awaitingHistoryCheck.RemoveWhere(watch => watch.IsContinuedBy(first));

    /// <summary>At a history break, ends every watch that cannot cross it with a compaction error.</summary>
    private void EndWatchesAt(StoredChange historyBreak)
    {
        foreach (Watch watch in AllWatches().Where(watch => watch.IsEndedBy(historyBreak)).ToArray())
        {
            watch.Fail(new WatchEndReason.Compacted(historyBreak.Revision));
            Remove(watch);
        }
    }

    /// <summary>Adds an event to the groups that it matches. The watches of a group that overflows read the revision themselves.</summary>
    private void Collect(in WatchEvent change)
    {
        _groups.FindMatching(change, _matchingGroups);
        foreach (WatchGroup watches in _matchingGroups)
        {
            if (watches.Collect(change))
                _groupsWithEvents.Add(watches);
            if (watches.HasOverflowed)
                _toDetach.AddRange(watches.Watches);
        }

        _matchingGroups.Clear();
        DetachMarkedWatches(haveEvents: true);
    }

    private void DispatchRevision()
    {
        // A watch can carry a hash of the history that it has seen so far. If this reader has not matched that hash against the changelog
        // yet, detach the watch instead of delivering this revision. The watch then reads the changelog on its own, and fails if the hashes
        // differ.
        if (_awaitingHistoryCheck.Count > 0)
            _toDetach.AddRange(_awaitingHistoryCheck.Where(watch => watch.NextRevision <= _decoder.Revision));
        DetachMarkedWatches(haveEvents: false);
        foreach (WatchGroup watches in _groupsWithEvents)
            watches.Dispatch(_toDetach);
        _groupsWithEvents.Clear();
        DetachMarkedWatches(haveEvents: true);
    }

    /// <summary>Removes the watches in <see cref="_toDetach"/> from the shared reader. Each then reads the changelog on its own.</summary>
    private void DetachMarkedWatches(bool haveEvents)
    {
        foreach (Watch watch in _toDetach)
        {
            watch.MarkUnsynced(_decoder, haveEvents);
            Remove(watch);
        }

        _toDetach.Clear();
    }

    private void EndAll(WatchEndReason end)
    {
        foreach (Watch watch in AllWatches())
            watch.Fail(end);
        _groups.Clear();
        _groupsWithEvents.Clear();
        _awaitingHistoryCheck.Clear();
    }

    private IEnumerable<Watch> AllWatches() => _groups.Values.SelectMany(static watches => watches.Watches);

    private void Add(Watch watch)
    {
        if (_groups.Find(watch.Subscription) is not { } watches)
            _groups.Add(watch.Subscription, watches = new WatchGroup());
        watches.Add(watch);
    }

    private void Remove(Watch watch)
    {
        _awaitingHistoryCheck.Remove(watch);
        _awaitingProgress.Remove(watch);
        WatchGroup? watches = _groups.Find(watch.Subscription);
        watches?.Remove(watch);
        if (watches?.Watches.Count == 0)
            _groups.Remove(watch.Subscription);
    }
}
