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
internal sealed class TableWatches(ITableGroup group, TimeProvider time) : IAsyncDisposable
{
    private static readonly TimeSpan Glance = TimeSpan.FromSeconds(1);

    private const int PageBytes = 256 << 10;

    // If a revision contains more events than this, the shared changelog reader does not deliver it. Each watch reads it on its own.
    private const int LargestShared = 4096;

    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _stopping = new();
    private readonly IntervalTree<WatchGroup> _groups = new();
    private readonly HashSet<Watch> _unproven = [];
    private readonly HashSet<Watch> _awaitingProgress = [];
    private readonly List<WatchGroup> _matches = [];
    private readonly List<WatchGroup> _touched = [];
    private readonly List<Watch> _detached = [];
    private readonly List<WatchEvent> _events = [];
    private RevisionEvents _reading = new(null);
    private Task _tail = Task.CompletedTask;
    private bool _isRunning;
    private bool _isDisposed;

    /// <summary>The next revision to deliver to the watches that have caught up.</summary>
    private long _next;

    /// <summary>Creates a <see cref="Watch"/> on the given keys, starting at the given revision.</summary>
    public Watch Watch(WatchedKeys keys, WatchStart start, Action<Watch> isReady)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(start.Revision, 1, nameof(start));
        ArgumentOutOfRangeException.ThrowIfNegative(start.Skip, nameof(start));
        return new Watch(this, keys, start, isReady);
    }

    /// <summary>
    /// Stops the shared changelog reader and ends the watches that use it. A watch that is still catching up on its own ends later, when it
    /// tries to join the shared reader.
    /// </summary>
    public async ValueTask DisposeAsync()
    {
        Task tail;
        lock (_gate)
        {
            _isDisposed = true;
            tail = _tail;
            EndAll(new WatchEnd.Replaced());
        }

        await _stopping.CancelAsync().ConfigureAwait(false);
        await tail.ConfigureAwait(false);
        _stopping.Dispose();
    }

    /// <summary>The revision of the table's latest history break, or 0 if there is none. A watch cannot continue across a break.</summary>
    internal long Break => group.Reader.Break.Revision;

    /// <inheritdoc cref="ITableReader.Retracted"/>
    internal long Retracted => group.Reader.Retracted;

    internal IChangeReader Open(long from) => group.Reader.OpenChanges(from, ChangeParts.RemovedKeys);

    /// <summary>
    /// Whether the given revision is still part of the table's history, which is checked by comparing hashes. Returns null if the revision
    /// was compacted and cannot be checked.
    /// </summary>
    internal bool? Has(WatchedRevision revision)
    {
        ITableReader reader = group.Reader;
        if (revision.Number > reader.Revision)
            return false;
        ChainRead here = reader.ReadChain(revision.Number);
        return here.Found ? here.Chain == revision.Chain : null;
    }

    /// <summary>Creates a reader that looks up previous values (etcd's <c>prev_kv</c>) for one watch.</summary>
    internal PreviousValues OpenPrevious() => new((revision, parts) => group.Reader.OpenChanges(revision, parts));

    /// <summary>Tries to subscribe a caught-up watch to the shared changelog reader. Starts the reader if it is not running.</summary>
    internal Joining Join(Watch watch, in WatchPosition at)
    {
        TaskCompletionSource? begin = null;
        lock (_gate)
        {
            if (_isDisposed)
                throw new TableClosedException("The watches of the table have ended.");
            if (watch.IsClosed)
                return Joining.Joined;
            if (!_isRunning)
                begin = Begin(at);
            if (_next > at.Next)
                return Joining.NotYet;
            bool isComparable = _next == at.Next && _reading.Chain is not null && at.Before is not null;
            if (isComparable && _reading.Chain != at.Before)
                return Joining.OtherHistory;
            if (!isComparable && at.Before is not null)
                _unproven.Add(watch);
            Add(watch);
            watch.GoLive();
        }

        // Start the shared reader outside the lock, because SetResult can run it synchronously on this thread.
        begin?.SetResult();
        return Joining.Joined;
    }

    /// <summary>
    /// Tries to move a watch back to the changelog reader that all caught-up watches share. Fails if that reader is not running or is
    /// already past the watch's position.
    /// </summary>
    internal bool TryRejoin(Watch watch, in WatchPosition at)
    {
        lock (_gate)
            return _isRunning && !_isDisposed && Join(watch, at) == Joining.Joined;
    }

    internal void Leave(Watch watch)
    {
        lock (_gate)
        {
            watch.IsClosed = true;
            Remove(watch);
        }
    }

    /// <summary>Returns a progress notification if one was requested and the watch has sent all of its events, otherwise null.</summary>
    internal WatchItem.Progress? Progress(Watch watch)
    {
        lock (_gate)
        {
            WatchItem.Progress? progress = watch.TakeProgress(_next, _reading.Chain);
            if (watch.IsProgressDue && !watch.IsClosed)
                _awaitingProgress.Add(watch);
            return progress;
        }
    }

    [SuppressMessage("Design", "CA1031", Justification = "Every error of the reader is reported to the watches.")]
    private async Task TailAsync(Task begin)
    {
        try
        {
            await begin.ConfigureAwait(false);
            IChangeReader changes = Open(_next);
            while (IsWanted())
            {
                if (!await ComesAsync().ConfigureAwait(false))
                {
                    Stop(new WatchEnd.Replaced());
                    return;
                }

                switch (changes.Read(PageBytes))
                {
                    case ChangelogRead.Records { Items: [var first, ..] } when !_reading.Continues(first):
                        Stop(new WatchEnd.Replaced());
                        return;
                    case ChangelogRead.Records { Items: var records }:
                        if (!TakeAll(records))
                            return;
                        break;
                    case ChangelogRead.Compacted compacted:
                        Stop(new WatchEnd.Compacted(compacted.Oldest));
                        return;
                }
            }
        }
        catch (Exception e) when (e is TableClosedException or OperationCanceledException)
        {
            Stop(new WatchEnd.Replaced());
        }
        catch (Exception e)
        {
            Stop(new WatchEnd.Failed(e));
        }
    }

    /// <summary>Waits for the next revision.</summary>
    /// <returns>False if the table was rolled back to before the last delivered revision, so that the next one might never come.</returns>
    private async ValueTask<bool> ComesAsync()
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token);
        Task next = group.WaitForRevisionAsync(_next, ending.Token).AsTask();
        try
        {
            // Wake up periodically to check whether the table's revision has gone backwards. Keep awaiting the same task, because
            // cancelling and restarting the wait would throw several exceptions each time, for every idle table.
            while (await Task.WhenAny(next, Task.Delay(time.Align(Glance), time, ending.Token)).ConfigureAwait(false) != next)
            {
                ending.Token.ThrowIfCancellationRequested();
                if (group.Reader.Revision < _next - 1)
                    return false;
            }

            await next.ConfigureAwait(false);
            return true;
        }
        finally
        {
            CancelNow(ending);
        }
    }

    // Avoids CancelAsync, which continues on the thread pool. Simulation tests must stay on one thread.
    private static void CancelNow(CancellationTokenSource source) => source.Cancel();

    /// <summary>
    /// Starts the shared reader at the watch's position. If that is a future revision, starts right after the table's newest revision
    /// instead, so that watches with earlier positions can still join.
    /// </summary>
    private TaskCompletionSource Begin(in WatchPosition at)
    {
        TaskCompletionSource begin = new();
        _next = Math.Min(at.Next, group.Reader.Revision + 1);
        _reading = new RevisionEvents(_next == at.Next && at.IsProven ? at.Before : null);
        _events.Clear();
        _isRunning = true;
        _tail = TailAsync(begin.Task);
        return begin;
    }

    private bool IsWanted()
    {
        lock (_gate)
            return _isRunning = !_groups.IsEmpty;
    }

    private void Stop(WatchEnd end)
    {
        lock (_gate)
        {
            _isRunning = false;
            EndAll(end);
        }
    }

    /// <summary>Converts changelog records to events, and queues the events for the matching watches.</summary>
    /// <returns>
    /// False if a revision has too many events to share. The caller must then stop, and each watch reads the changelog on its own.
    /// </returns>
    private bool TakeAll(ImmutableArray<StoredChange> records)
    {
        lock (_gate)
        {
            foreach (StoredChange record in records)
            {
                // End watches only if a history break caused the jump in revisions. A staged release also skips revisions, but discards no
                // writes.
                if (record.Revision > _next && record.Revision <= Break)
                    EndBefore(record.Revision);
                if (_unproven.Count > 0 && _reading.IsComplete)
                    Prove(record);
                _reading.Take(record, _events);
                if (_events.Count > LargestShared)
                {
                    // This revision is too large to share, so each watch must read it on its own. Stop the shared reader before releasing
                    // the lock, or a watch could join in mid-revision and miss the first events.
                    _detached.AddRange(All());
                    Detach();
                    return _isRunning = false;
                }

                if (!_reading.IsComplete)
                    continue;
                HandOut();
                _events.Clear();
                _next = _reading.Revision + 1;
            }

            foreach (Watch watch in _awaitingProgress)
                watch.Start();
            _awaitingProgress.Clear();
            return true;
        }
    }

    /// <summary>
    /// Verifies the watches whose history hash could not be compared with the table's when they joined. A watch passes if the given
    /// changelog record continues the history that the watch has seen.
    /// </summary>
    /// <param name="first">The first record of a revision.</param>
    private void Prove(StoredChange first) => _unproven.RemoveWhere(watch => watch.IsContinuedBy(first));

    /// <summary>
    /// Handles a history break at the given revision: every watch that still needs an earlier revision ends with a compaction error.
    /// </summary>
    private void EndBefore(long revision)
    {
        foreach (Watch watch in All().Where(watch => watch.Awaited < revision).ToArray())
        {
            watch.Fail(new WatchEnd.Compacted(revision));
            Remove(watch);
        }
    }

    private void HandOut()
    {
        // A watch can carry a hash of the history that it has seen so far. If this reader has not matched that hash against the changelog
        // yet, detach the watch instead of delivering this revision. The watch then reads the changelog on its own, and fails if the hashes
        // differ.
        if (_unproven.Count > 0)
            _detached.AddRange(_unproven.Where(watch => watch.Awaited <= _reading.Revision));
        Detach();
        foreach (WatchEvent change in _events)
        {
            _groups.FindContaining(change.Key.Span, _matches);
            foreach (WatchGroup watches in _matches)
            {
                if (watches.Collect(change))
                    _touched.Add(watches);
            }

            _matches.Clear();
        }

        foreach (WatchGroup watches in _touched)
            watches.HandOut(_detached);
        _touched.Clear();
        Detach();
    }

    /// <summary>Removes the watches in <see cref="_detached"/> from the shared reader. Each then reads the changelog on its own.</summary>
    private void Detach()
    {
        foreach (Watch watch in _detached)
        {
            watch.FallBehind(_reading);
            Remove(watch);
        }

        _detached.Clear();
    }

    private void EndAll(WatchEnd end)
    {
        foreach (Watch watch in All())
            watch.Fail(end);
        _groups.Clear();
        _unproven.Clear();
    }

    private IEnumerable<Watch> All() => _groups.Values.SelectMany(static watches => watches.Watches);

    private void Add(Watch watch)
    {
        if (_groups.Find(watch.Keys) is not { } watches)
            _groups.Add(watch.Keys, watches = new WatchGroup());
        watches.Add(watch);
    }

    private void Remove(Watch watch)
    {
        _unproven.Remove(watch);
        _awaitingProgress.Remove(watch);
        WatchGroup? watches = _groups.Find(watch.Keys);
        watches?.Remove(watch);
        if (watches?.Watches.Count == 0)
            _groups.Remove(watch.Keys);
    }
}
