using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Batches concurrent writes into Raft log entries, so that they share one disk sync. While one entry is being committed, new writes queue
/// up to form the next one, which is proposed as soon as that commit completes. The writes of one entry succeed or fail independently.
/// Thread-safe.
/// </summary>
internal sealed class Batcher : IThreadPoolWorkItem
{
    private readonly GroupOptions _options;
    private readonly Func<ReadOnlyMemory<byte>, ProposalBatch, Task> _propose;
    private readonly Func<TableCommand, ProposalOutcome?> _refuse;
    private readonly Action _idle;
    private readonly Action<IThreadPoolWorkItem> _schedule;
    private readonly Linger _linger;
    private readonly RevisionPace _pace;
    private readonly Lock _gate = new();
    private readonly Queue<Proposal> _queue = new();
    private readonly List<Proposal> _taken = [];
    private readonly List<Task> _proposed = [];

    /// <summary>
    /// The number of Execute calls that have dequeued writes but not yet added their entry to <see cref="_proposed"/>. Two calls can
    /// overlap.
    /// </summary>
    private int _making;
    private TaskCompletionSource? _made;
    private int _waiting;
    private long _waitingBytes;
    private bool _isBusy;
    private bool _isHeld;
    private ProposalOutcome? _closed;

    /// <param name="revision">Returns the table's applied revision.</param>
    /// <param name="propose">Proposes an entry to Raft. The task completes when the entry has been applied or has failed.</param>
    /// <param name="refuse">
    /// Returns a failure if a command must be refused now (for example because the disk is full), otherwise null.
    /// </param>
    /// <param name="idle">Called after an entry is committed, if no other entry follows immediately.</param>
    /// <param name="schedule">Schedules the batcher to build and propose its next entry.</param>
    public Batcher(
        GroupOptions options,
        TimeProvider time,
        Func<long> revision,
        Func<ReadOnlyMemory<byte>, ProposalBatch, Task> propose,
        Func<TableCommand, ProposalOutcome?> refuse,
        Action idle,
        Action<IThreadPoolWorkItem> schedule)
    {
        _options = options;
        _propose = propose;
        _refuse = refuse;
        _idle = idle;
        _schedule = schedule;
        _linger = new Linger(time, OnLingered);
        _pace = new RevisionPace(time, revision, OnPaced);
    }

    /// <summary>The number of writes that are still waiting for their outcome.</summary>
    public int Waiting
    {
        get
        {
            lock (_gate)
                return _waiting;
        }
    }

    /// <summary>The number of proposals in the queue, including cancelled ones that have not been removed yet.</summary>
    internal int QueueLength
    {
        get
        {
            lock (_gate)
                return _queue.Count;
        }
    }

    /// <summary>Whether the next entry is being delayed so that more writes can join it.</summary>
    internal bool IsLingering
    {
        get
        {
            lock (_gate)
                return _linger.IsOn;
        }
    }

    public ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        if (cancellationToken.IsCancellationRequested)
            return Failed(GroupFailure.Cancelled, "The call was cancelled before the write was proposed; nothing was written.");
        if (_refuse(command) is { } refusal)
            return Refused(refusal);
        Proposal proposal = Proposal.Rent(this, command, EntryWriter.Measure(command));
        bool start;
        lock (_gate)
        {
            if (_closed is { } closed)
                return Refused(closed);
            if (_waiting >= _options.MaxWaiting || (_waiting > 0 && _waitingBytes + proposal.Bytes > _options.MaxWaitingBytes))
                return Failed(GroupFailure.Overloaded, "Too many writes are waiting for this table; nothing was written, try again later.");
            if (_queue.Count >= 2 * _options.MaxWaiting)
                ForgetCancelled();
            _waiting++;
            _waitingBytes += proposal.Bytes;
            _queue.Enqueue(proposal);
            start = (!_isBusy && !_isHeld) || _linger.IsComplete(_queue.Count);
            _isBusy |= start;
        }

        ValueTask<ProposalOutcome> outcome = proposal.Outcome;
        proposal.Watch(cancellationToken);
        if (start)
            _schedule(this);
        return outcome;
    }

    /// <summary>
    /// Cancels a write. A write that is still queued is withdrawn; one that is already in a log entry completes with an unknown outcome.
    /// </summary>
    public void Cancel(Proposal proposal)
    {
        bool untouched;
        lock (_gate)
        {
            if (proposal.Stage == ProposalStage.Done)
                return;
            if (proposal.Stage == ProposalStage.Encoding)
            {
                proposal.CancelRequested = true;
                return;
            }

            untouched = proposal.Stage == ProposalStage.Waiting;
            Finish(proposal);
        }

        proposal.Complete(untouched ? Taken() : Unknown());
    }

    /// <summary>
    /// Completes the given proposals, skipping any that are already done. If <c>failure</c> is <c>None</c>, each gets its own result.
    /// Otherwise, they all fail.
    /// </summary>
    public void Settle(ReadOnlySpan<Proposal> callers, GroupFailure failure, string? reason)
    {
        List<Proposal> due = new(callers.Length);
        lock (_gate)
        {
            foreach (Proposal proposal in callers)
            {
                if (proposal.Stage == ProposalStage.Done)
                    continue;
                Finish(proposal);
                due.Add(proposal);
            }
        }

        foreach (Proposal proposal in due)
            proposal.Complete(new ProposalOutcome(failure == GroupFailure.None ? proposal.Result : null, failure, reason));
    }

    /// <summary>Lets the next entry be proposed. Called when the previous entry is committed or has failed.</summary>
    public void FreeSlot()
    {
        bool go;
        lock (_gate)
        {
            bool lingers = !_isHeld && _closed is null && _linger.Begin(_waiting, _queue.Count);
            go = !lingers && !_isHeld && _queue.Count > 0;
            _isBusy = lingers || go;
        }

        if (go)
            _schedule(this);
        else
            _idle();
    }

    /// <summary>Stops proposing entries until <see cref="Resume"/>. New writes wait.</summary>
    public void Hold()
    {
        lock (_gate)
            _isHeld = true;
    }

    public void Resume()
    {
        lock (_gate)
        {
            if (!_isHeld)
                return;
            _isHeld = false;
            if (_isBusy || _queue.Count == 0)
                return;
            _isBusy = true;
        }

        _schedule(this);
    }

    /// <summary>Refuses new writes and fails the queued ones. Entries that are already proposed are not affected.</summary>
    public void Close(GroupFailure failure, string reason)
    {
        Proposal[] room;
        lock (_gate)
        {
            _closed ??= ProposalOutcome.Failed(failure, reason);
            room = [.. _queue.Where(proposal => proposal.Stage == ProposalStage.Waiting)];
            _queue.Clear();
        }

        Settle(room, failure, reason);
    }

    /// <summary>
    /// Waits until all proposed entries have been applied or have failed. Call <see cref="Close"/> or <see cref="Hold"/> first.
    /// </summary>
    public async Task DrainAsync()
    {
        Task made = Task.CompletedTask;
        lock (_gate)
        {
            if (_making > 0)
                made = (_made ??= new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        }

        await made.ConfigureAwait(false);
        Task[] proposed;
        lock (_gate)
            proposed = [.. _proposed];
        await Task.WhenAll(proposed).ConfigureAwait(false);
    }

    /// <summary>Builds and proposes the next entry. The _isBusy flag ensures that only one entry is built at a time.</summary>
    void IThreadPoolWorkItem.Execute()
    {
        if (_pace.Delay())
        {
            _idle();
            return;
        }

        TakeCallers();
        if (_taken.Count == 0)
        {
            Made(null);
            FreeSlot();
            return;
        }

        _linger.EntryBegins();
        Proposal[] callers = [.. _taken];
        _pace.Count(callers);
        ReadOnlyMemory<byte> payload;
        try
        {
            EntryWriter writer = new((int)callers.Sum(static proposal => proposal.Bytes));
            foreach (Proposal proposal in callers)
                writer.Append(proposal.Command);
            payload = writer.ToPayload();
        }
        catch (Exception e) when (e is ArgumentException or OutOfMemoryException)
        {
            Refuse(callers, e);
            Made(null);
            FreeSlot();
            return;
        }

        ReleaseBuffers(callers);
        RaftMetrics.Commands.Add(callers.Length);
        ProposalBatch batch = new(this, callers);
        Task? proposed = null;
        try
        {
            proposed = _propose(payload, batch);
        }
        finally
        {
            // If _propose threw, the node is about to stop. Fail the batch so that the shutdown does not wait for it.
            if (proposed is null)
                batch.Lost("the node has failed");
            Made(proposed);
        }
    }

    private void Made(Task? proposed)
    {
        TaskCompletionSource? made;
        lock (_gate)
        {
            _proposed.RemoveAll(static task => task.IsCompleted);
            if (proposed is not null)
                _proposed.Add(proposed);
            made = --_making == 0 ? _made : null;
            if (made is not null)
                _made = null;
        }

        made?.SetResult();
    }

    private void OnLingered()
    {
        bool go;
        lock (_gate)
        {
            if (!_linger.GiveUp())
                return;
            go = _isBusy = _queue.Count > 0 && !_isHeld;
        }

        if (go)
            _schedule(this);
    }

    private void OnPaced()
    {
        bool go;
        lock (_gate)
            go = _isBusy = _queue.Count > 0 && !_isHeld;
        if (go)
            _schedule(this);
    }

    private static ValueTask<ProposalOutcome> Failed(GroupFailure failure, string reason) =>
        Refused(ProposalOutcome.Failed(failure, reason));

    private static ValueTask<ProposalOutcome> Refused(ProposalOutcome outcome)
    {
        RaftMetrics.RefusedWrites.Add(1);
        return new ValueTask<ProposalOutcome>(outcome);
    }

    private static ProposalOutcome Taken() =>
        ProposalOutcome.Failed(GroupFailure.Cancelled, "The call was cancelled before the write was proposed; nothing was written.");

    private static ProposalOutcome Unknown() =>
        ProposalOutcome.Failed(GroupFailure.Unknown, "The call was cancelled after the write was proposed: it may or may not be applied.");

    /// <summary>Marks a proposal as done and stops counting it as waiting. The caller must hold the lock.</summary>
    private void Finish(Proposal proposal)
    {
        proposal.Stage = ProposalStage.Done;
        _waiting--;
        _waitingBytes -= proposal.Bytes;
    }

    /// <summary>
    /// Removes cancelled proposals from the queue, so that they do not pile up while the log is stalled. The caller must hold the lock.
    /// </summary>
    private void ForgetCancelled()
    {
        Proposal[] live = [.. _queue.Where(static proposal => proposal.Stage == ProposalStage.Waiting)];
        _queue.Clear();
        foreach (Proposal proposal in live)
            _queue.Enqueue(proposal);
    }

    private void TakeCallers()
    {
        _taken.Clear();
        long bytes = 0;
        lock (_gate)
        {
            _making++;
            // Take nothing if Hold() was called after this run was scheduled. The writes stay queued until Resume().
            while (!_isHeld && _taken.Count < _options.EntryCommands && _queue.TryPeek(out Proposal? proposal))
            {
                bool isLive = proposal.Stage == ProposalStage.Waiting;
                bool isFull = bytes + proposal.Bytes > _options.EntryBytes || proposal.Command is InstallCommand
                    || (_taken.Count > 0 && _taken[0].Command is InstallCommand);
                if (isLive && _taken.Count > 0 && isFull)
                    return;
                _queue.Dequeue();
                if (!isLive)
                    continue;
                proposal.Stage = ProposalStage.Encoding;
                bytes += proposal.Bytes;
                _taken.Add(proposal);
            }
        }
    }

    /// <summary>
    /// Marks the proposals as copied into a log entry. Also completes those that were cancelled during the copy; they had to wait because
    /// their callers' buffers were still being read.
    /// </summary>
    private void ReleaseBuffers(Proposal[] callers)
    {
        List<Proposal>? cancelled = null;
        lock (_gate)
        {
            foreach (Proposal proposal in callers)
            {
                proposal.Stage = ProposalStage.InEntry;
                if (!proposal.CancelRequested)
                    continue;
                Finish(proposal);
                (cancelled ??= []).Add(proposal);
            }
        }

        foreach (Proposal proposal in cancelled ?? [])
            proposal.Complete(Unknown());
    }

    private void Refuse(Proposal[] callers, Exception cause)
    {
        lock (_gate)
        {
            foreach (Proposal proposal in callers)
                Finish(proposal);
        }

        foreach (Proposal proposal in callers)
            proposal.Fail(cause);
    }
}
