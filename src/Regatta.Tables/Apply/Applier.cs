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
    private const int BytesPerThrottleCheck = 32 << 10;

    // After this many bytes, the applier lets the thread pool's other work go first, such as the appliers of other tables (G14).
    private const int BytesPerTurn = 256 << 10;

    private readonly Lock _applyLock = new();
    private readonly EntryLog _log;
    private readonly IGroupStorage _groupStorage;
    private readonly ITableStore _store;
    private readonly AppliedProgress _progress;
    private readonly RevisionViewRequests _viewRequests;
    private readonly FailStop _failStop;
    private readonly string _tableName;
    private readonly long _maxBatchBytes;
    private readonly List<CommittedEntry> _batchEntries = [];
    private readonly Action<long> _requestSnapshot;
    private readonly Guid _siteId;
    private TableStateMachine _stateMachine;
    private int _pendingScheduleCount;
    private bool _isStopped;
    private long _lastSnapshotInstallIndex;
    private long _bytesSinceThrottleCheck;
    private long _bytesInTurn;
    private bool _wasJustThrottled;
    private Task? _memtableRoomWait;

    // When the current batch began, or 0 between batches.
    private long _batchStartedAt;

    /// <param name="requestSnapshot">
    /// Called with an entry's index if the entry installs a snapshot that this node must fetch first. Must be cheap, and can be called
    /// repeatedly.
    /// </param>
    public Applier(EntryLog log, IGroupStorage storage, AppliedProgress progress, RevisionViewRequests views, FailStop failStop,
        string tableName, Guid siteId, long maxBatchBytes, Action<long> requestSnapshot)
    {
        _log = log;
        _groupStorage = storage;
        _store = storage.Store;
        _requestSnapshot = requestSnapshot;
        _siteId = siteId;
        _stateMachine = CreateStateMachine();
        _progress = progress;
        _lastSnapshotInstallIndex = progress.Index;
        _viewRequests = views;
        _failStop = failStop;
        _tableName = tableName;
        _maxBatchBytes = maxBatchBytes;
    }

    /// <summary>
    /// Returns a task that the applier waits for before it continues, so that tables do not fill memtables faster than they are flushed.
    /// </summary>
    public Func<Task>? WaitForMemtableRoom { get; init; }

    /// <summary>Called with the index and term of a batch's last entry, before readers can see the batch.</summary>
    public Action<long, long>? BeforeApply { get; init; }

    public bool IsAwaitingSnapshot { get; private set; }

    /// <summary>
    /// The Raft index at which an install command last replaced the table with a snapshot. Initially, this is the applied index at startup.
    /// The applier does not know the table's history before this index. Thread-safe.
    /// </summary>
    public long LastSnapshotInstallIndex => Volatile.Read(ref _lastSnapshotInstallIndex);

    /// <summary>How long the current batch has taken. Zero if there is none. Thread-safe, and never blocks.</summary>
    public TimeSpan CurrentBatchDuration =>
        Volatile.Read(ref _batchStartedAt) is not 0 and var since ? Stopwatch.GetElapsedTime(since) : TimeSpan.Zero;

    /// <summary>Call this whenever new entries may have been committed.</summary>
    public void Schedule()
    {
        // Prefer this thread's local queue: the committing thread is about to finish, and has the entries in its CPU cache.
        if (Interlocked.Increment(ref _pendingScheduleCount) == 1)
            ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: true);
    }

    /// <summary>Implements <see cref="ITableGroup.OpenViewAsync"/>. Blocks while a batch of entries is being applied.</summary>
    public ValueTask<ViewWithChainHash?> OpenViewAsync(long revision, CancellationToken cancellationToken)
    {
        lock (_applyLock)
            return _viewRequests.OpenAsync(revision, cancellationToken);
    }

    /// <summary>While this is set, no entry is applied. Setting it blocks until the current batch is done.</summary>
    public bool IsSuspended
    {
        get => Volatile.Read(ref field);
        set
        {
            lock (_applyLock)
                field = value;
            Schedule();
        }
    }

    /// <summary>Stops the applier permanently. Blocks until the batch that is being applied is done.</summary>
    public void Stop()
    {
        lock (_applyLock)
            _isStopped = true;
    }

    public void ApplyAllCommitted()
    {
        while (TryApplyBatch())
        {
        }
    }

    /// <summary>Applies the entries that were committed when the log was opened. Call it before the group starts.</summary>
    public async Task ReplayAsync()
    {
        ApplyAllCommitted();
        while (Interlocked.Exchange(ref _memtableRoomWait, null) is { } pause)
        {
            await pause.ConfigureAwait(false);
            ApplyAllCommitted();
        }
    }

    void IThreadPoolWorkItem.Execute()
    {
        int scheduleCount;
        _bytesInTurn = 0;
        do
        {
            scheduleCount = Volatile.Read(ref _pendingScheduleCount);
            while (TryApplyBatch())
            {
                if (_bytesInTurn < BytesPerTurn)
                    continue;
                ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
                return;
            }

            if (Interlocked.Exchange(ref _memtableRoomWait, null) is { } pause)
            {
                // _pendingScheduleCount stays above zero, so Schedule() starts no second run during the pause.
                pause.GetAwaiter().UnsafeOnCompleted(() => ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false));
                return;
            }
        }
        while (Interlocked.Add(ref _pendingScheduleCount, -scheduleCount) > 0);
    }

    /// <summary>
    /// Returns true if the applier must wait for memtables to be flushed before it applies these entries. The call after a pause always
    /// returns false, so that the applier makes progress.
    /// </summary>
    private bool MustWaitForFlush(List<StoredEntry> entries)
    {
        foreach (StoredEntry entry in entries)
            _bytesSinceThrottleCheck += entry.Payload.Length;
        if (_wasJustThrottled || _bytesSinceThrottleCheck < BytesPerThrottleCheck)
            return _wasJustThrottled = false;
        _bytesSinceThrottleCheck = 0;
        _memtableRoomWait = WaitForMemtableRoom?.Invoke() is { IsCompleted: false } pause ? pause : null;
        return _wasJustThrottled = _memtableRoomWait is not null;
    }

    private TableStateMachine CreateStateMachine() =>
        new(_store, _siteId) { OnTracedWrite = TracedWrites.Add, OnBatchSkipped = _groupStorage.RecordSkippedBatch };

    private bool TryApplyBatch()
    {
        lock (_applyLock)
        {
            if (_isStopped || IsSuspended || _failStop.Cause is not null)
                return false;
            Volatile.Write(ref _batchStartedAt, Stopwatch.GetTimestamp());
            try
            {
                List<StoredEntry> entries = _log.ReadCommitted(_progress.Index + 1, _maxBatchBytes);
                if (entries.Count == 0 || MustWaitForFlush(entries))
                    return false;
                if (SplitAtInstall(entries) is { } install)
                    return TryInstallSnapshot(entries[0], install);
                bool hasViewRequests = _viewRequests.HasPending;
                if (hasViewRequests)
                    _viewRequests.TruncateBatchAtRequestedRevision(entries);
                Apply(entries);
                if (hasViewRequests)
                    _viewRequests.OpenDueViews();
                return true;
            }
            catch (Exception e)
            {
                _isStopped = true;
                _failStop.Trigger(
                    $"Applying the log to table '{_tableName}' (group {_log.Group}) after entry {_progress.Index} failed: {e.Message}");
                return false;
            }
            finally
            {
                Volatile.Write(ref _batchStartedAt, 0);
            }
        }
    }

    /// <summary>
    /// Looks for an entry that installs a snapshot, because such an entry must be applied on its own. If it is not the first entry, the
    /// list is truncated just before it.
    /// </summary>
    /// <returns>The install command if it is in the first entry; otherwise null.</returns>
    private static InstallCommand? SplitAtInstall(List<StoredEntry> entries)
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
    private bool TryInstallSnapshot(in StoredEntry entry, InstallCommand install)
    {
        long index = _progress.Index + 1;
        bool advances = install.Advances(_store.Applied);
        if (advances)
        {
            Volatile.Write(ref _lastSnapshotInstallIndex, index);
            IsAwaitingSnapshot = !_groupStorage.TryInstallSnapshot(install, index, entry.Term, _log.SetTableCopyIdAsync);
            if (IsAwaitingSnapshot)
            {
                _requestSnapshot(index);
                return false;
            }

            // Recreate the state machine, because its cache still describes the data that the snapshot has replaced.
            _stateMachine = CreateStateMachine();
        }
        else
        {
            _stateMachine.Apply([new CommittedEntry(index, entry.Term, default, null)]);
        }

        RecordAppliedInRaftTrace(_store.Applied.Revision);
        _log.DetachProposals(index, index);
        entry.Proposal?.Waiters.SetResultAt(0, new ReplicatedResult(_store.Applied.Revision, advances));
        _progress.Advance(index, _store.Applied.Revision);
        if (_viewRequests.HasPending)
            _viewRequests.OpenDueViews();
        entry.Proposal?.Waiters.OnApplied();
        return true;
    }

    private void Apply(List<StoredEntry> entries)
    {
        long first = _progress.Index + 1;
        long last = _progress.Index + entries.Count;
        _batchEntries.Clear();
        foreach (StoredEntry entry in entries)
        {
            ReadOnlyMemory<byte> payload = entry.IsConfiguration ? default : entry.Payload;
            _bytesInTurn += payload.Length;
            entry.Proposal?.Waiters.OnCommitted();
            _batchEntries.Add(new CommittedEntry(first + _batchEntries.Count, entry.Term, payload, entry.Proposal?.Waiters));
        }

        BeforeApply?.Invoke(last, entries[^1].Term);
        long previousRevision = _store.Applied.Revision;
        _stateMachine.Apply(CollectionsMarshal.AsSpan(_batchEntries));
        _batchEntries.Clear();
        RaftMetrics.ApplyBatches.Add(1);
        RaftMetrics.AppliedEntries.Add(entries.Count);
        RecordAppliedInRaftTrace(previousRevision);
        _log.DetachProposals(first, last);
        _progress.Advance(last, _store.Applied.Revision);
        foreach (StoredEntry entry in entries)
            entry.Proposal?.Waiters.OnApplied();
    }

    private void RecordAppliedInRaftTrace(long previousRevision)
    {
        if (_log.Trace is not { } trace)
            return;
        AppliedState applied = _store.Applied;
        List<(long Revision, ChainHash Chain)> states = [(applied.Revision, applied.Chain)];
        IChangeReader changes = _store.OpenChanges(previousRevision + 1, ChangeParts.ChangesAndOrigin);
        while (changes.Read(1 << 20) is ChangelogRead.Records { Items: var records })
        {
            states.AddRange(records.Where(record => record.Revision < applied.Revision)
                .Select(static record => (record.Revision, ChangeCodec.ReadChainHash(record.Record))));
        }

        trace.RecordApplied(_log.Group, applied.Index, CollectionsMarshal.AsSpan(states));
    }
}
