using System.Runtime.InteropServices;
using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Batches concurrent writes into Raft log entries, so that they share one disk sync. While one entry is being committed, new writes queue
/// up to form the next one, which is proposed as soon as that commit completes. The writes of one entry succeed or fail independently.
/// A large entry first waits for the node's <see cref="LogAdmission"/>. Thread-safe.
/// </summary>
internal sealed partial class ProposalBatcher : IThreadPoolWorkItem
{
    private readonly GroupOptions _options;
    private readonly TimeProvider _time;
    private readonly Func<ReadOnlyMemory<byte>, ProposalBatch, Task> _propose;
    private readonly Func<TableCommand, ProposalOutcome?> _getRefusal;
    private readonly Action _onIdle;
    private readonly Action<IThreadPoolWorkItem> _schedule;
    private readonly BatchLinger _linger;
    private readonly RevisionThrottle _throttle;
    private readonly Lock _gate = new();
    private readonly ProposalQueue _queuedProposals = new();
    private readonly List<Proposal> _batchBeingBuilt = [];
    private readonly List<Task> _inFlightEntries = [];

    /// <summary>
    /// The number of Execute calls that have dequeued writes but not yet added their entry to <see cref="_inFlightEntries"/>. Two calls can
    /// overlap.
    /// </summary>
    private int _activeEntryBuildCount;
    private TaskCompletionSource? _entryBuildsDone;
    private int _pendingCount;
    private long _pendingBytes;
    private bool _isEntryInProgress;
    private bool _isPaused;
    private ProposalOutcome? _closedOutcome;

    /// <param name="getRevision">Returns the table's applied revision.</param>
    /// <param name="propose">Proposes an entry to Raft. The task completes when the entry has been applied or has failed.</param>
    /// <param name="getRefusal">
    /// Returns a failure if a command must be refused now (for example because the disk is full), otherwise null.
    /// </param>
    /// <param name="onIdle">Called after an entry is committed, if no other entry follows immediately.</param>
    /// <param name="schedule">Schedules the batcher to build and propose its next entry.</param>
    public ProposalBatcher(
        GroupOptions options,
        TimeProvider time,
        LogAdmission admission,
        Func<long> getRevision,
        Func<ReadOnlyMemory<byte>, ProposalBatch, Task> propose,
        Func<TableCommand, ProposalOutcome?> getRefusal,
        Action onIdle,
        Action<IThreadPoolWorkItem> schedule)
    {
        _options = options;
        _time = time;
        _admission = admission;
        _share = new LogShare(TryAcceptGrant);
        _propose = propose;
        _getRefusal = getRefusal;
        _onIdle = onIdle;
        _schedule = schedule;
        _linger = new BatchLinger(time, OnLingerElapsed);
        _throttle = new RevisionThrottle(time, getRevision, OnThrottleElapsed);
    }

    public int PendingCount
    {
        get
        {
            lock (_gate)
                return _pendingCount;
        }
    }

    internal int QueueLength
    {
        get
        {
            lock (_gate)
                return _queuedProposals.Count;
        }
    }

    internal bool IsLingering
    {
        get
        {
            lock (_gate)
                return _linger.IsActive;
        }
    }

    public ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        if (cancellationToken.IsCancellationRequested)
            return Failed(GroupFailure.Cancelled, "The call was cancelled before the write was proposed; nothing was written.");
        if (_getRefusal(command) is { } refusal)
            return Refused(refusal);
        Proposal proposal = Proposal.Rent(this, command, EntryWriter.Measure(command));
        proposal.QueuedAt = _time.GetTimestamp();
        bool shouldSchedule;
        lock (_gate)
        {
            if (_closedOutcome is { } closed)
                return Refused(closed);
            if (!HasRoomFor(proposal))
                return Failed(GroupFailure.Overloaded, "Too many writes are waiting for this table; nothing was written, try again later.");
            _pendingCount++;
            _pendingBytes += proposal.EncodedBytes;
            _queuedProposals.Enqueue(proposal);
            shouldSchedule = (!_isEntryInProgress && !_isPaused) || _linger.TryEndEarly(_queuedProposals.Count);
            _isEntryInProgress |= shouldSchedule;
        }

        ValueTask<ProposalOutcome> outcome = proposal.Outcome;
        proposal.RegisterCancellation(cancellationToken);
        if (shouldSchedule)
            _schedule(this);
        return outcome;
    }

    /// <summary>A write that is still queued is withdrawn; one that is already in a log entry completes with an unknown outcome.</summary>
    public void Cancel(Proposal proposal)
    {
        bool wasQueued;
        lock (_gate)
        {
            if (proposal.Stage == ProposalStage.Done)
                return;
            if (proposal.Stage == ProposalStage.Encoding)
            {
                proposal.IsCancelRequested = true;
                return;
            }

            wasQueued = proposal.Stage == ProposalStage.Waiting;
            _queuedProposals.Remove(proposal);
            MarkDone(proposal);
        }

        proposal.Complete(wasQueued ? CancelledOutcome() : UnknownOutcome());
    }

    /// <summary>
    /// Completes the given proposals, skipping any that are already done. If <c>failure</c> is <c>None</c>, each gets its own result.
    /// Otherwise, they all fail.
    /// </summary>
    public void Complete(ReadOnlySpan<Proposal> proposals, GroupFailure failure, string? reason)
    {
        List<Proposal> toComplete = new(proposals.Length);
        lock (_gate)
        {
            foreach (Proposal proposal in proposals)
            {
                if (proposal.Stage == ProposalStage.Done)
                    continue;
                MarkDone(proposal);
                toComplete.Add(proposal);
            }
        }

        foreach (Proposal proposal in toComplete)
            proposal.Complete(new ProposalOutcome(failure == GroupFailure.None ? proposal.Result : null, failure, reason));
    }

    /// <summary>Called when the previous entry is committed or has failed.</summary>
    public void AllowNextEntry()
    {
        bool shouldSchedule;
        lock (_gate)
        {
            bool mayLinger = !_isPaused && _closedOutcome is null && !_isAwaitingGrant && _grant is null;
            bool isLingering = mayLinger && _linger.TryStart(_pendingCount, _queuedProposals.Count);
            shouldSchedule = !isLingering && !_isPaused && CanBuildEntry();
            _isEntryInProgress = isLingering || shouldSchedule;
        }

        if (shouldSchedule)
            _schedule(this);
        else
            _onIdle();
    }

    /// <summary>Stops proposing entries until <see cref="Resume"/>. New writes wait.</summary>
    public void Pause()
    {
        lock (_gate)
            _isPaused = true;
    }

    public void Resume()
    {
        lock (_gate)
        {
            if (!_isPaused)
                return;
            _isPaused = false;
            if (_isEntryInProgress || _queuedProposals.Count == 0)
                return;
            _isEntryInProgress = true;
        }

        _schedule(this);
    }

    /// <summary>Refuses new writes and fails the queued ones. Entries that are already proposed are not affected.</summary>
    public void Close(GroupFailure failure, string reason)
    {
        List<Proposal> queued;
        lock (_gate)
        {
            _closedOutcome ??= ProposalOutcome.Failed(failure, reason);
            queued = _queuedProposals.TakeAll();
        }

        Complete(CollectionsMarshal.AsSpan(queued), failure, reason);
    }

    /// <summary>
    /// Waits until all proposed entries have been applied or have failed. Call <see cref="Close"/> or <see cref="Pause"/> first.
    /// </summary>
    public async Task DrainAsync()
    {
        Task buildsDone = Task.CompletedTask;
        lock (_gate)
        {
            if (_activeEntryBuildCount > 0)
                buildsDone = (_entryBuildsDone ??= new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        }

        await buildsDone.ConfigureAwait(false);
        Task[] inFlight;
        lock (_gate)
            inFlight = [.. _inFlightEntries];
        await Task.WhenAll(inFlight).ConfigureAwait(false);
    }

    /// <summary>Builds and proposes the next entry. The _isEntryInProgress flag ensures that only one entry is built at a time.</summary>
    void IThreadPoolWorkItem.Execute()
    {
        if (_throttle.TryStartDelay())
        {
            _onIdle();
            return;
        }

        RefuseOverdueWrites();
        (LogGrant? grant, long ungrantedBytes) = DequeueBatch();
        if (_batchBeingBuilt.Count == 0)
        {
            ReleaseRoom(grant, ungrantedBytes);
            EndEntryBuild(null);
            AllowNextEntry();
            return;
        }

        _linger.RecordEntryStart();
        Proposal[] proposals = [.. _batchBeingBuilt];
        _throttle.Charge(proposals);
        ReadOnlyMemory<byte> payload;
        try
        {
            EntryWriter writer = new((int)proposals.Sum(static proposal => proposal.EncodedBytes));
            foreach (Proposal proposal in proposals)
                writer.Append(proposal.Command);
            payload = writer.ToPayload();
        }
        catch (Exception e) when (e is ArgumentException or OutOfMemoryException)
        {
            FailAll(proposals, e);
            ReleaseRoom(grant, ungrantedBytes);
            EndEntryBuild(null);
            AllowNextEntry();
            return;
        }

        MarkEncoded(proposals);
        RaftMetrics.ProposedCommands.Add(proposals.Length);
        ProposalBatch batch = new(this, proposals, _admission, grant, ungrantedBytes, _time.GetTimestamp());
        Task? replication = null;
        try
        {
            replication = _propose(payload, batch);
        }
        finally
        {
            // If _propose threw, the node is about to stop. Fail the batch so that the shutdown does not wait for it.
            if (replication is null)
                batch.OnOutcomeUnknown("the node has failed");
            EndEntryBuild(replication);
        }
    }

    private void EndEntryBuild(Task? replication)
    {
        TaskCompletionSource? buildsDone;
        lock (_gate)
        {
            _inFlightEntries.RemoveAll(static task => task.IsCompleted);
            if (replication is not null)
                _inFlightEntries.Add(replication);
            buildsDone = --_activeEntryBuildCount == 0 ? _entryBuildsDone : null;
            if (buildsDone is not null)
                _entryBuildsDone = null;
        }

        buildsDone?.SetResult();
    }

    private void OnLingerElapsed()
    {
        bool shouldSchedule;
        lock (_gate)
        {
            if (!_linger.TryExpire())
                return;
            shouldSchedule = _isEntryInProgress = _queuedProposals.Count > 0 && !_isPaused;
        }

        if (shouldSchedule)
            _schedule(this);
    }

    private void OnThrottleElapsed()
    {
        bool shouldSchedule;
        lock (_gate)
            shouldSchedule = _isEntryInProgress = _queuedProposals.Count > 0 && !_isPaused;
        if (shouldSchedule)
            _schedule(this);
    }

    private static ValueTask<ProposalOutcome> Failed(GroupFailure failure, string reason) =>
        Refused(ProposalOutcome.Failed(failure, reason));

    private static ValueTask<ProposalOutcome> Refused(ProposalOutcome outcome)
    {
        RaftMetrics.RefusedWrites.Add(1);
        return new ValueTask<ProposalOutcome>(outcome);
    }

    private static ProposalOutcome CancelledOutcome() =>
        ProposalOutcome.Failed(GroupFailure.Cancelled, "The call was cancelled before the write was proposed; nothing was written.");

    private static ProposalOutcome UnknownOutcome() =>
        ProposalOutcome.Failed(GroupFailure.Unknown, "The call was cancelled after the write was proposed: it may or may not be applied.");

    /// <summary>The caller must hold the lock.</summary>
    private void MarkDone(Proposal proposal)
    {
        proposal.Stage = ProposalStage.Done;
        _pendingCount--;
        _pendingBytes -= proposal.EncodedBytes;
    }

    /// <summary>
    /// Marks the proposals as copied into a log entry. Also completes those that were cancelled during the copy; they had to wait because
    /// their callers' buffers were still being read.
    /// </summary>
    private void MarkEncoded(Proposal[] proposals)
    {
        List<Proposal>? cancelled = null;
        lock (_gate)
        {
            foreach (Proposal proposal in proposals)
            {
                proposal.Stage = ProposalStage.InEntry;
                if (!proposal.IsCancelRequested)
                    continue;
                MarkDone(proposal);
                (cancelled ??= []).Add(proposal);
            }
        }

        foreach (Proposal proposal in cancelled ?? [])
            proposal.Complete(UnknownOutcome());
    }

    private void FailAll(Proposal[] proposals, Exception cause)
    {
        lock (_gate)
        {
            foreach (Proposal proposal in proposals)
                MarkDone(proposal);
        }

        foreach (Proposal proposal in proposals)
            proposal.Fail(cause);
    }
}
