using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Replication.Watch;

/// <summary>
/// The watches of one table on this node (guarantee G8). Watches that have reached the newest revision share one reader, which decodes each
/// new revision once and passes its events to the watches of their keys. It runs while there are such watches. Thread-safe.
/// </summary>
public sealed class TableWatches(ITableGroup group, TimeProvider time) : IAsyncDisposable
{
    private static readonly TimeSpan Glance = TimeSpan.FromSeconds(1);

    private const int PageBytes = 256 << 10;

    // Larger revisions are read by each watch itself.
    private const int LargestShared = 4096;

    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _stopping = new();
    private readonly Dictionary<ReadOnlyMemory<byte>, List<Watch>> _byKey = new(KeyComparer.Instance);
    private readonly List<Watch> _byRange = [];
    private readonly List<Watch> _unproven = [];
    private readonly HashSet<Watch> _awaitingProgress = [];
    private readonly Dictionary<Watch, List<WatchEvent>> _touched = [];
    private readonly List<WatchEvent> _events = [];
    private RevisionEvents _reading = new(null);
    private Task _tail = Task.CompletedTask;
    private bool _isRunning;
    private bool _isDisposed;

    /// <summary>The revision that the shared reader hands out next.</summary>
    private long _next;

    /// <summary>A watch of keys from a revision on; see <see cref="Watch"/>.</summary>
    public Watch Watch(WatchedKeys keys, WatchStart start, Action<Watch> isReady)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(start.Revision, 1, nameof(start));
        ArgumentOutOfRangeException.ThrowIfNegative(start.Skip, nameof(start));
        return new Watch(this, keys, start, isReady);
    }

    /// <summary>Ends all live watches; those that read by themselves find out.</summary>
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

    /// <summary>The revision of the table's latest history break; 0: none. No watch continues from before it.</summary>
    internal long Break => group.Reader.Break.Revision;

    internal IChangeReader Open(long from) => group.Reader.OpenChanges(from, ChangeParts.RemovedKeys);

    /// <summary>Whether the table's history contains a revision; null: it was compacted.</summary>
    internal bool? Has(WatchedRevision revision)
    {
        ITableReader reader = group.Reader;
        if (revision.Number > reader.Revision)
            return false;
        ChainRead here = reader.ReadChain(revision.Number);
        return here.Found ? here.Chain == revision.Chain : null;
    }

    /// <summary>Reader of previous values for one watch.</summary>
    internal PreviousValues OpenPrevious() => new((revision, parts) => group.Reader.OpenChanges(revision, parts));

    /// <summary>Adds a watch that has reached the newest revision to the shared reader.</summary>
    internal Joining Join(Watch watch, in WatchPosition at)
    {
        TaskCompletionSource? begin = null;
        lock (_gate)
        {
            ObjectDisposedException.ThrowIf(_isDisposed, this);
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

        // Not under the lock: the continuation may run synchronously.
        begin?.SetResult();
        return Joining.Joined;
    }

    internal void Leave(Watch watch)
    {
        lock (_gate)
        {
            watch.IsClosed = true;
            Remove(watch);
        }
    }

    /// <returns>A progress item if the watch has asked for one and has sent all events; else null.</returns>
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
        catch (Exception e) when (e is ObjectDisposedException or OperationCanceledException)
        {
            Stop(new WatchEnd.Replaced());
        }
        catch (Exception e)
        {
            Stop(new WatchEnd.Failed(e));
        }
    }

    /// <summary>
    /// Waits for the next revision. False: the state was replaced by one that ends before the last revision handed out, and may never reach
    /// the next one.
    /// </summary>
    private async ValueTask<bool> ComesAsync()
    {
        while (true)
        {
            using TimeLimit glance = new(Glance, time, _stopping.Token);
            try
            {
                await group.WaitForRevisionAsync(_next, glance.Token).ConfigureAwait(false);
                return true;
            }
            catch (OperationCanceledException) when (!_stopping.IsCancellationRequested)
            {
                if (group.Reader.Revision < _next - 1)
                    return false;
            }
        }
    }

    /// <summary>
    /// Begins at the watch's position, or at the table's newest revision if the watch waits for a later one, because others may join before
    /// that.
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
            return _isRunning = _byKey.Count > 0 || _byRange.Count > 0;
    }

    private void Stop(WatchEnd end)
    {
        lock (_gate)
        {
            _isRunning = false;
            EndAll(end);
        }
    }

    /// <returns>False: no watches are left.</returns>
    private bool TakeAll(ImmutableArray<StoredChange> records)
    {
        lock (_gate)
        {
            foreach (StoredChange record in records)
            {
                if (record.Revision > _next)
                    EndBefore(record.Revision);
                _reading.Take(record, _events);
                if (_events.Count > LargestShared)
                {
                    // Stops under the same lock: a watch that joined half-way would miss the first events.
                    LeaveAllBehind();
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

    /// <summary>Ends the watches that a history break at this revision has passed.</summary>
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
        LetProve();
        foreach (WatchEvent change in _events)
        {
            if (_byKey.TryGetValue(change.Key, out List<Watch>? watches))
                watches.ForEach(watch => Touch(watch, change));
            foreach (Watch watch in _byRange.Where(watch => watch.Keys.Contains(change.Key.Span)))
                Touch(watch, change);
        }

        foreach ((Watch watch, List<WatchEvent> events) in _touched)
        {
            if (!watch.Offer(_reading, events))
                Remove(watch);
        }

        _touched.Clear();
    }

    /// <summary>Watches that waited for the revision that proves their history: they continue by themselves.</summary>
    private void LetProve()
    {
        if (_unproven.Count == 0)
            return;
        foreach (Watch watch in _unproven.Where(watch => watch.Awaited <= _reading.Revision).ToArray())
        {
            watch.FallBehind(_reading);
            Remove(watch);
        }
    }

    private void Touch(Watch watch, WatchEvent change)
    {
        if (!_touched.TryGetValue(watch, out List<WatchEvent>? events))
            _touched.Add(watch, events = []);
        events.Add(change);
    }

    private void LeaveAllBehind()
    {
        foreach (Watch watch in All())
            watch.FallBehind(_reading);
        _byKey.Clear();
        _byRange.Clear();
        _unproven.Clear();
    }

    private void EndAll(WatchEnd end)
    {
        foreach (Watch watch in All())
            watch.Fail(end);
        _byKey.Clear();
        _byRange.Clear();
        _unproven.Clear();
    }

    private IEnumerable<Watch> All() => _byKey.Values.SelectMany(static watches => watches).Concat(_byRange);

    private void Add(Watch watch)
    {
        if (!watch.Keys.IsSingle)
            _byRange.Add(watch);
        else if (_byKey.TryGetValue(watch.Keys.Start, out List<Watch>? watches))
            watches.Add(watch);
        else
            _byKey.Add(watch.Keys.Start, [watch]);
    }

    private void Remove(Watch watch)
    {
        _unproven.Remove(watch);
        _awaitingProgress.Remove(watch);
        if (!watch.Keys.IsSingle)
        {
            _byRange.Remove(watch);
        }
        else if (_byKey.TryGetValue(watch.Keys.Start, out List<Watch>? watches))
        {
            watches.Remove(watch);
            if (watches.Count == 0)
                _byKey.Remove(watch.Keys.Start);
        }
    }
}
