using System.Buffers.Binary;
using System.Diagnostics;
using System.Runtime.InteropServices;
using Regatta.Raft.Loop;
using Regatta.Security.Connections;
using Regatta.Storage.Rocks;

namespace Regatta.RaftLog.Log;

/// <summary>
/// The only thread that writes the log. It writes the queued operations of all groups as one batch with one sync (a group commit), and then
/// completes their tasks. If a write fails, all pending and later writes fail too, and the node stops.
/// </summary>
/// <param name="beforeWrite">A hook with which tests delay or fail a group commit; null in production.</param>
/// <remarks>This thread also runs the <see cref="ConsensusLoop"/>, before and after each group commit.</remarks>
internal sealed class RaftLogWriter(
    LogDatabase database, string directory, SyncCountFile syncCountFile, ByteBudget budget, FailStop failStop, Action? beforeWrite,
    RaftEventTrace? trace) : IDisposable
{
    // How often an idle writer checks that the disk answers. G13 allows 30 s until a stall is reported.
    private static readonly TimeSpan DiskProbeInterval = TimeSpan.FromSeconds(15);

    // A write can wait for three syncs, so with longer ones it misses the default deadline.
    private static readonly TimeSpan SlowSyncThreshold = TimeSpan.FromSeconds(1.5);

    /// <summary>
    /// The writer thread sleeps on this monitor. SemaphoreSlim is avoided because it spins before it blocks
    /// (docs/design/architecture.md#threads-timers-and-memory).
    /// </summary>
    private readonly object _gate = new();
    private List<LogOp> _pendingOps = [];
    private List<LogOp> _spareOps = [];
    private TaskCompletionSource _nextGroupCommit = NewGroupCommit();
    private Task _lastGroupCommit = Task.CompletedTask;
    private Exception? _failure;
    private long _groupCommitCount;
    private bool _isStopping;
    private bool _isWakeRequested;
    private Thread? _thread;
    private ConsensusLoop? _loop;

    // When the thread began its current pass, or 0 while it waits for work.
    private long _passStartedAt;
    private long _syncedAt = Stopwatch.GetTimestamp();
    private bool _wasLastSyncSlow;

    /// <summary>How long the current pass of the consensus loop and its sync have taken. Zero if idle. Never blocks.</summary>
    public TimeSpan CurrentPassDuration =>
        Volatile.Read(ref _passStartedAt) is not 0 and var since ? Stopwatch.GetElapsedTime(since) : TimeSpan.Zero;

    /// <summary>Whether the last two syncs each took so long that writes time out. Never blocks.</summary>
    public bool IsSyncSlow { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    public void Start(long groupCommits)
    {
        _groupCommitCount = groupCommits;
        _thread = new Thread(Run) { IsBackground = true, Name = "raft log" };
        _thread.Start();
    }

    /// <summary>
    /// Queues operations for the next group commit, which writes them atomically and in call order. The task completes when they are
    /// synced, or fails with the write error. Continuations do not run on the writer's thread.
    /// </summary>
    public Task Enqueue(ReadOnlySpan<LogOp> ops)
    {
        ArgumentOutOfRangeException.ThrowIfZero(ops.Length);
        lock (_gate)
        {
            if (_failure is null && !_isStopping)
            {
                if (_pendingOps.Count == 0)
                    Monitor.Pulse(_gate);
                trace?.RecordQueued(ops);
                foreach (ref readonly LogOp op in ops)
                    _pendingOps.Add(op);
                return _nextGroupCommit.Task;
            }
        }

        budget.Release(BudgetedBytes(ops));
        return Task.FromException(_failure ?? new ObjectDisposedException(directory, "The log is closed."));
    }

    /// <summary>Completes when all previously queued operations are synced, or fails with the write error.</summary>
    public Task WaitForSyncAsync()
    {
        lock (_gate)
            return _pendingOps.Count > 0 ? _nextGroupCommit.Task : _lastGroupCommit;
    }

    /// <summary>Makes the log's writer thread run the given consensus loop from now on.</summary>
    public void AttachLoop(ConsensusLoop loop)
    {
        Volatile.Write(ref _loop, loop);
        Wake();
    }

    /// <summary>Wakes the writer thread, which also runs the consensus loop. Call this when the loop has work to do.</summary>
    public void Wake()
    {
        lock (_gate)
        {
            _isWakeRequested = true;
            Monitor.Pulse(_gate);
        }
    }

    /// <summary>Stops accepting operations, and waits for the writer thread to write the queued ones and exit.</summary>
    public void Dispose()
    {
        lock (_gate)
        {
            if (_isStopping)
                return;
            _isStopping = true;
            Monitor.Pulse(_gate);
        }

        _thread?.Join();
    }

    private static TaskCompletionSource NewGroupCommit() => new(TaskCreationOptions.RunContinuationsAsynchronously);

    private static long BudgetedBytes(ReadOnlySpan<LogOp> ops)
    {
        long bytes = 0;
        foreach (ref readonly LogOp op in ops)
        {
            if (op.Record is not null && op.Index != LogKey.HardStateIndex)
                bytes += op.Record.Length;
        }

        return bytes;
    }

    private void Run()
    {
        try
        {
            for (; WaitForWork(); Volatile.Write(ref _passStartedAt, 0))
            {
                Volatile.Write(ref _passStartedAt, Stopwatch.GetTimestamp());
                ConsensusLoop? loop = Volatile.Read(ref _loop);
                loop?.Step();
                if (TakeGroupCommit() is not (List<LogOp> ops, TaskCompletionSource groupCommit))
                {
                    if (Stopwatch.GetElapsedTime(_syncedAt) >= (IsSyncSlow ? SlowSyncThreshold : DiskProbeInterval) && !TryProbeDisk())
                        return;
                    continue;
                }

                if (!TryWrite(ops, groupCommit))
                    return;
                ops.Clear();
                loop?.OnSynced();
            }
        }
        catch (Exception e)
        {
            failStop.Trigger($"Consensus failed on this node, which is a bug: {e}");
            Fail(e, NewGroupCommit());
        }
        finally
        {
            Volatile.Read(ref _loop)?.MarkStopped();
        }
    }

    /// <returns>False if the writer is stopping and has nothing left to write.</returns>
    private bool WaitForWork()
    {
        // Round the timeout up, because a wait of 0 ms returns at once and the thread would spin until the next tick.
        int milliseconds = (int)Math.Ceiling((Volatile.Read(ref _loop)?.TimeUntilTick ?? DiskProbeInterval / 3).TotalMilliseconds);
        lock (_gate)
        {
            while (_pendingOps.Count == 0 && !_isStopping && !_isWakeRequested)
            {
                if (!Monitor.Wait(_gate, milliseconds))
                    break;
            }

            _isWakeRequested = false;
            return _pendingOps.Count > 0 || !_isStopping;
        }
    }

    /// <returns>The operations and the task to complete once they are synced, or null if the queue is empty.</returns>
    private (List<LogOp> Ops, TaskCompletionSource GroupCommit)? TakeGroupCommit()
    {
        lock (_gate)
        {
            if (_pendingOps.Count == 0)
                return null;
            (List<LogOp> ops, TaskCompletionSource groupCommit) = (_pendingOps, _nextGroupCommit);
            _pendingOps = _spareOps;
            _spareOps = ops;
            _nextGroupCommit = NewGroupCommit();
            _lastGroupCommit = groupCommit.Task;
            trace?.RecordSyncStarted(_groupCommitCount + 1);
            return (ops, groupCommit);
        }
    }

    private bool TryWrite(List<LogOp> ops, TaskCompletionSource groupCommit)
    {
        ReadOnlySpan<LogOp> span = CollectionsMarshal.AsSpan(ops);
        long bytes = BudgetedBytes(span);
        try
        {
            int entryCount = FillBatch(span, _groupCommitCount + 1);
            beforeWrite?.Invoke();
            long startedAt = Stopwatch.GetTimestamp();
            database.Write();
            syncCountFile.Advance(++_groupCommitCount);
            trace?.RecordSynced(_groupCommitCount);
            RaftMetrics.SyncSeconds.Record(RecordSync(startedAt).TotalSeconds);
            RaftMetrics.LogSyncs.Add(1);
            RaftMetrics.LogEntries.Add(entryCount);
            RaftMetrics.LogBytes.Add(bytes);
        }
        catch (Exception e)
        {
            budget.Release(bytes);
            Fail(e, groupCommit);
            return false;
        }

        // Return the bytes to the budget before completing the task, because a waiting caller may immediately try to reserve more.
        budget.Release(bytes);
        groupCommit.SetResult();
        return true;
    }

    /// <summary>Makes a hung disk show in <see cref="CurrentPassDuration"/>. Syncing an unchanged file does not wear out flash.</summary>
    private bool TryProbeDisk()
    {
        try
        {
            long startedAt = Stopwatch.GetTimestamp();
            syncCountFile.Sync();
            RecordSync(startedAt);
            return true;
        }
        catch (IOException e)
        {
            Fail(e, NewGroupCommit());
            return false;
        }
    }

    /// <returns>How long the sync took.</returns>
    private TimeSpan RecordSync(long startedAt)
    {
        _syncedAt = Stopwatch.GetTimestamp();
        TimeSpan elapsed = Stopwatch.GetElapsedTime(startedAt, _syncedAt);
        (IsSyncSlow, _wasLastSyncSlow) = (_wasLastSyncSlow && elapsed >= SlowSyncThreshold, elapsed >= SlowSyncThreshold);
        return elapsed;
    }

    private void Fail(Exception cause, TaskCompletionSource groupCommit)
    {
        IOException failure = new($"Writing or syncing the Raft log in '{directory}' failed: {cause.Message}", cause);
        // Trigger the fail-stop first, so that the node is already stopping when a caller sees the failure.
        failStop.Trigger(
            $"{failure.Message} Nothing was acknowledged after it. Check the disk (space, kernel log), then start the node again.");
        long queuedBytes;
        TaskCompletionSource next;
        lock (_gate)
        {
            _failure = failure;
            next = _nextGroupCommit;
            queuedBytes = BudgetedBytes(CollectionsMarshal.AsSpan(_pendingOps));
            _pendingOps.Clear();
        }

        budget.Release(queuedBytes);
        groupCommit.SetException(failure);
        next.SetException(failure);
    }

    private int FillBatch(ReadOnlySpan<LogOp> ops, long groupCommit)
    {
        Span<byte> key = stackalloc byte[LogKey.SizeBytes];
        Span<byte> end = stackalloc byte[LogKey.SizeBytes];
        LogKey.Write(key, LogKey.SyncCounterGroup, 0);
        BinaryPrimitives.WriteInt64LittleEndian(end, groupCommit);
        database.Put(key, end[..sizeof(long)]);
        int entryCount = 0;
        foreach (ref readonly LogOp op in ops)
        {
            LogKey.Write(key, op.Group, op.Index);
            if (op.Record is not null)
            {
                database.Put(key, op.Record);
                entryCount += op.Index == LogKey.HardStateIndex ? 0 : 1;
                continue;
            }

            LogKey.Write(end, op.Group, op.DeleteEndIndex);
            database.DeleteRange(key, end);
        }

        return entryCount;
    }
}
