using System.Diagnostics;
using System.Runtime.InteropServices;
using Regatta.Core;
using Regatta.Core.Apply;
using Regatta.Core.Changes;
using Regatta.Core.Codecs;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.State;

namespace Regatta.Tables.Apply;

/// <summary>
/// Applies committed Raft entries to the table, in batches that are written atomically. A write becomes visible to readers before its
/// proposer gets the result. Runs on one thread-pool thread at a time, and only while there are entries to apply.
/// </summary>
internal sealed class Applier : IThreadPoolWorkItem
{
    /// <summary>The number of payload bytes that a table applies between two calls of <see cref="Throttle"/>.</summary>
    private const int ThrottleBytes = 32 << 10;

    private readonly Lock _step = new();
    private readonly EntryLog _log;
    private readonly IGroupState _state;
    private readonly ITableStore _store;
    private readonly AppliedProgress _progress;
    private readonly ViewRequests _views;
    private readonly FailStop _failStop;
    private readonly string _table;
    private readonly long _maxBytes;
    private readonly List<CommittedEntry> _entries = [];
    private readonly Action<long> _needState;
    private readonly Guid _site;
    private TableMachine _machine;
    private int _requests;
    private bool _stopped;
    private long _installed;
    private long _unthrottledBytes;
    private bool _hasPaused;
    private Task? _pause;

    // When the current batch began, or 0 between batches.
    private long _busySince;

    /// <param name="site">The id of this site, which is passed to <see cref="TableMachine"/>.</param>
    /// <param name="needState">
    /// Called with an entry's index if the entry installs a snapshot that this node must fetch first. Must be cheap, and can be called
    /// repeatedly.
    /// </param>
    public Applier(EntryLog log, IGroupState state, AppliedProgress progress, ViewRequests views, FailStop failStop, string table,
        Guid site, long maxBytes, Action<long> needState)
    {
        _log = log;
        _state = state;
        _store = state.Store;
        _needState = needState;
        _site = site;
        _machine = NewMachine();
        _progress = progress;
        _installed = progress.Index;
        _views = views;
        _failStop = failStop;
        _table = table;
        _maxBytes = maxBytes;
    }

    /// <summary>
    /// Returns a task that the applier waits for before it continues, so that tables do not fill memtables faster than they are flushed.
    /// </summary>
    public Func<Task>? Throttle { get; init; }

    /// <summary>True while the next entry installs a snapshot that this node does not have yet.</summary>
    public bool IsStalled { get; private set; }

    /// <summary>
    /// The Raft index at which an install command last replaced the table with a snapshot. Initially, this is the applied index at startup.
    /// The applier does not know the table's history before this index. Thread-safe.
    /// </summary>
    public long Installed => Volatile.Read(ref _installed);

    /// <summary>How long the current batch has taken. Zero if there is none. Thread-safe, and never blocks.</summary>
    public TimeSpan BusyTime => Volatile.Read(ref _busySince) is not 0 and var since ? Stopwatch.GetElapsedTime(since) : TimeSpan.Zero;

    /// <summary>Schedules the applier on the thread pool. Call this whenever new entries may have been committed.</summary>
    public void Schedule()
    {
        // Prefer this thread's local queue: the committing thread is about to finish, and has the entries in its CPU cache.
        if (Interlocked.Increment(ref _requests) == 1)
            ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: true);
    }

    /// <summary>Implements <see cref="ITableGroup.OpenViewAsync"/>. Blocks while a batch of entries is being applied.</summary>
    public ValueTask<ExactView?> OpenViewAsync(long revision, CancellationToken cancellationToken)
    {
        lock (_step)
            return _views.OpenAsync(revision, cancellationToken);
    }

    /// <summary>While this is set, no entry is applied. Setting it blocks until the current batch is done.</summary>
    public bool IsSuspended
    {
        get => Volatile.Read(ref field);
        set
        {
            lock (_step)
                field = value;
            Schedule();
        }
    }

    /// <summary>Stops the applier permanently. Blocks until the batch that is being applied is done.</summary>
    public void Stop()
    {
        lock (_step)
            _stopped = true;
    }

    /// <summary>Applies committed entries on this thread, until there are no more or the next one cannot be applied.</summary>
    public void Drain()
    {
        while (TryStep())
        {
        }
    }

    void IThreadPoolWorkItem.Execute()
    {
        int seen;
        do
        {
            seen = Volatile.Read(ref _requests);
            Drain();
            if (Interlocked.Exchange(ref _pause, null) is { } pause)
            {
                // _requests stays above zero, so Schedule() starts no second run during the pause.
                pause.GetAwaiter().UnsafeOnCompleted(() => ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false));
                return;
            }
        }
        while (Interlocked.Add(ref _requests, -seen) > 0);
    }

    /// <summary>
    /// Returns true if the applier must wait for memtables to be flushed before it applies these entries. The call after a pause always
    /// returns false, so that the applier makes progress.
    /// </summary>
    private bool MustPause(List<StoredEntry> entries)
    {
        foreach (StoredEntry entry in entries)
            _unthrottledBytes += entry.Payload.Length;
        if (_hasPaused || _unthrottledBytes < ThrottleBytes)
            return _hasPaused = false;
        _unthrottledBytes = 0;
        _pause = Throttle?.Invoke() is { IsCompleted: false } pause ? pause : null;
        return _hasPaused = _pause is not null;
    }

    private TableMachine NewMachine() => new(_store, _site) { Traced = TracedWrites.Add, Skipped = _state.NoteSkipped };

    /// <summary>Applies the next batch of committed entries.</summary>
    /// <returns>True if a batch was applied, in which case the caller should try again.</returns>
    private bool TryStep()
    {
        lock (_step)
        {
            if (_stopped || IsSuspended || _failStop.Cause is not null)
                return false;
            Volatile.Write(ref _busySince, Stopwatch.GetTimestamp());
            try
            {
                List<StoredEntry> entries = _log.ReadCommitted(_progress.Index + 1, _maxBytes);
                if (entries.Count == 0 || MustPause(entries))
                    return false;
                if (FirstInstall(entries) is { } install)
                    return TryInstall(entries[0], install);
                bool isViewWanted = _views.Any;
                if (isViewWanted)
                    _views.Shorten(entries);
                Apply(entries);
                if (isViewWanted)
                    _views.Serve();
                return true;
            }
            catch (Exception e)
            {
                _stopped = true;
                _failStop.Trigger(
                    $"Applying the log to table '{_table}' (group {_log.Group}) after entry {_progress.Index} failed: {e.Message}");
                return false;
            }
            finally
            {
                Volatile.Write(ref _busySince, 0);
            }
        }
    }

    /// <summary>
    /// Looks for an entry that installs a snapshot, because such an entry must be applied on its own. If it is not the first entry, the
    /// list is truncated just before it.
    /// </summary>
    /// <returns>The install command if it is in the first entry; otherwise null.</returns>
    private static InstallCommand? FirstInstall(List<StoredEntry> entries)
    {
        for (int i = 0; i < entries.Count; i++)
        {
            if (entries[i].IsConfiguration || EntryReader.ReadInstall(entries[i].Payload) is not { } install)
                continue;
            if (i == 0)
                return install;
            entries.RemoveRange(i, entries.Count - i);
            return null;
        }

        return null;
    }

    /// <returns>True if the snapshot was installed or skipped; false if this node must fetch it first.</returns>
    private bool TryInstall(in StoredEntry entry, InstallCommand install)
    {
        AppliedState now = _store.Applied;
        long index = _progress.Index + 1;
        bool advances = install.Advances(now.Incarnation, now.Revision, now.Epoch);
        if (advances)
        {
            Volatile.Write(ref _installed, index);
            IsStalled = !_state.TryInstall(install, index, entry.Term, _log.SwitchAsync);
            if (IsStalled)
            {
                _needState(index);
                return false;
            }

            // Recreate the state machine, because its cache still describes the data that the snapshot has replaced.
            _machine = NewMachine();
        }
        else
        {
            _machine.Apply([new CommittedEntry(index, entry.Term, default, null)]);
        }

        Trace(_store.Applied.Revision);
        _log.ForgetProposals(index, index);
        entry.Proposal?.Waiters.Set(0, new ReplicatedResult(_store.Applied.Revision, advances));
        _progress.Advance(index, _store.Applied.Revision);
        if (_views.Any)
            _views.Serve();
        entry.Proposal?.Waiters.Applied();
        return true;
    }

    private void Apply(List<StoredEntry> entries)
    {
        long first = _progress.Index + 1;
        long last = _progress.Index + entries.Count;
        _entries.Clear();
        foreach (StoredEntry entry in entries)
        {
            ReadOnlyMemory<byte> payload = entry.IsConfiguration ? default : entry.Payload;
            _entries.Add(new CommittedEntry(first + _entries.Count, entry.Term, payload, entry.Proposal?.Waiters));
        }

        long before = _store.Applied.Revision;
        _machine.Apply(CollectionsMarshal.AsSpan(_entries));
        _entries.Clear();
        RaftMetrics.ApplyBatches.Add(1);
        RaftMetrics.AppliedEntries.Add(entries.Count);
        Trace(before);
        _log.ForgetProposals(first, last);
        _progress.Advance(last, _store.Applied.Revision);
        foreach (StoredEntry entry in entries)
            entry.Proposal?.Waiters.Applied();
    }

    /// <summary>Records the newly applied revisions in the group's trace, if tracing is on.</summary>
    /// <param name="before">The table's revision before the batch was applied.</param>
    private void Trace(long before)
    {
        if (_log.Trace is not { } trace)
            return;
        AppliedState now = _store.Applied;
        List<(long Revision, ChainHash Chain)> states = [(now.Revision, now.Chain)];
        IChangeReader changes = _store.OpenChanges(before + 1, ChangeParts.Effects);
        while (changes.Read(1 << 20) is ChangelogRead.Records { Items: var records })
        {
            states.AddRange(records.Where(record => record.Revision < now.Revision)
                .Select(static record => (record.Revision, ChangeCodec.ReadChain(record.Record))));
        }

        trace.Applied(_log.Group, now.Index, CollectionsMarshal.AsSpan(states));
    }
}
