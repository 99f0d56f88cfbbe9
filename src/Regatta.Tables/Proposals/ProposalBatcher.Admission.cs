using Regatta.Core;
using Regatta.Raft.Loop;
using Regatta.RaftLog;

namespace Regatta.Tables.Proposals;

// Chooses the writes of the next entry. Only ReleaseRoom, TryAcceptGrant, RefuseOverdueWrites, TakeOverdueWrite and DequeueBatch are
// called without the lock.
internal sealed partial class ProposalBatcher
{
    // A table that has waited gets room for an entry that is not small, because only those adapt the window.
    private const int MinGrantBytes = 2 * LatencyWindow.SmallBytes;

    // This leaves a write two seconds of the default deadline to be committed.
    private static readonly TimeSpan MaxBacklogWait = TimeSpan.FromSeconds(3);

    private readonly LogAdmission _admission;
    private readonly LogShare _share;
    private bool _isAwaitingGrant;

    /// <summary>A grant that has arrived after a wait, and is not used yet.</summary>
    private LogGrant? _grant;

    // The bytes that were proposed without a grant and are not committed yet. Less than 2 * SmallBytes, apart from a checkpoint.
    private long _ungrantedBytes;

    private bool HasUngrantedRoom => _ungrantedBytes < LatencyWindow.SmallBytes;

    /// <summary>Call this once for each entry, when it is committed or has failed.</summary>
    public void ReleaseRoom(LogGrant? grant, long ungrantedBytes)
    {
        _admission.Release(grant);
        lock (_gate)
        {
            _ungrantedBytes -= ungrantedBytes;
            if (_isEntryInProgress || _isPaused || !CanBuildEntry())
                return;
            _isEntryInProgress = true;
        }

        _schedule(this);
    }

    /// <summary>A client with few waiting writes may exceed the limits by an eighth, so that a flood cannot have it refused.</summary>
    private bool HasRoomFor(Proposal proposal)
    {
        if (_pendingCount == 0 || ProposalQueue.IsCheckpoint(proposal))
            return true;
        int excessCount = _pendingCount + 1 - _options.MaxPendingWrites;
        long excessBytes = _pendingBytes + proposal.EncodedBytes - _options.MaxPendingBytes;
        if (excessCount <= 0 && excessBytes <= 0)
            return true;
        if (excessCount > _options.MaxPendingWrites / 8 || excessBytes > _options.MaxPendingBytes / 8)
            return false;
        return _queuedProposals.HasShortFlow(proposal, _options.MaxPendingWrites / 64, _options.MaxPendingBytes / 64);
    }

    private bool CanBuildEntry()
    {
        if (!_isAwaitingGrant)
            return _queuedProposals.Count > 0 || _grant is not null;
        return MayGoWithoutGrant(_queuedProposals.PeekNext()) || MayGoWithoutGrant(_queuedProposals.PeekOvertaking());
    }

    private bool MayGoWithoutGrant(Proposal? proposal) =>
        proposal is { EncodedBytes: <= LatencyWindow.SmallBytes } && (HasUngrantedRoom || ProposalQueue.IsCheckpoint(proposal));

    private bool TryAcceptGrant(LogGrant grant)
    {
        lock (_gate)
        {
            _isAwaitingGrant = false;
            if (_isPaused || _queuedProposals.Count == 0)
                return false;
            _grant = grant;
            if (_isEntryInProgress)
                return true;
            _isEntryInProgress = true;
        }

        _schedule(this);
        return true;
    }

    /// <summary>
    /// Without this, a flood that outruns the disk would get each write into the log only just before its deadline, or after it. The disk
    /// would be busy, and no write would be acknowledged. A forwarded write does not even learn that its caller has left.
    /// </summary>
    private void RefuseOverdueWrites()
    {
        while (TakeOverdueWrite() is { } overdue)
        {
            overdue.Complete(ProposalOutcome.Failed(
                GroupFailure.Overloaded,
                "Large writes for this table arrive faster than the disk takes them; nothing was written, send fewer at a time."));
        }
    }

    /// <summary>Removes the next write if it is large, has waited too long, and a later one of its client can take its turn.</summary>
    private Proposal? TakeOverdueWrite()
    {
        lock (_gate)
        {
            if (_queuedProposals.PeekNext() is not { Flow: { Key.IsSmall: false, Ready.Count: > 1 } } next)
                return null;
            if (_time.GetElapsedTime(next.QueuedAt) <= MaxBacklogWait)
                return null;
            _queuedProposals.Remove(next);
            MarkDone(next);
            return next;
        }
    }

    /// <summary>Fills <see cref="_batchBeingBuilt"/>, which can stay empty.</summary>
    /// <returns>The arguments of <see cref="ReleaseRoom"/>, which the caller must call.</returns>
    private (LogGrant? Grant, long UngrantedBytes) DequeueBatch()
    {
        _batchBeingBuilt.Clear();
        lock (_gate)
        {
            _activeEntryBuildCount++;
            LogGrant? grant = _grant;
            _grant = null;
            // Take nothing if Pause() was called after this run was scheduled. The writes stay queued until Resume().
            if (_isPaused)
                return (grant, 0);
            grant ??= RequestGrantIfNeeded();
            long ungrantedBefore = _ungrantedBytes;
            long takenBytes = TakeInTurn(grant);
            if (grant is null)
                _ungrantedBytes += takenBytes;
            else
                _admission.Settle(_share, grant, takenBytes);
            TakeOvertaking();
            return (grant, _ungrantedBytes - ungrantedBefore);
        }
    }

    private LogGrant? RequestGrantIfNeeded()
    {
        if (_isAwaitingGrant || _queuedProposals.PeekNext() is not { } next)
            return null;
        if (HasUngrantedRoom && _queuedProposals.Bytes <= LatencyWindow.SmallBytes)
            return null;
        long minBytes = Math.Max(next.EncodedBytes, MinGrantBytes);
        LogGrant? grant = _admission.Acquire(_share, minBytes, Math.Min(_queuedProposals.Bytes, _options.MaxEntryBytes));
        _isAwaitingGrant = grant is null;
        return grant;
    }

    /// <returns>The bytes taken.</returns>
    private long TakeInTurn(LogGrant? grant)
    {
        long takenBytes = 0;
        long maxBytes = Math.Min(grant?.Bytes ?? (LatencyWindow.SmallBytes - _ungrantedBytes), _options.MaxEntryBytes);
        while (_batchBeingBuilt.Count < _options.MaxEntryCommands && _queuedProposals.PeekNext() is { } next)
        {
            if (!CanAdd(next))
                break;
            takenBytes += Take(next);
        }

        return takenBytes;

        // A write that exceeds the size of an entry gets its own, and so does the installation of a snapshot.
        bool CanAdd(Proposal next)
        {
            if (_batchBeingBuilt.Count == 0)
                return grant is not null || MayGoWithoutGrant(next);
            if (next.Command is InstallCommand || IsInstallBatch())
                return false;
            return takenBytes + next.EncodedBytes <= maxBytes;
        }
    }

    private void TakeOvertaking()
    {
        if (IsInstallBatch())
            return;
        while (HasUngrantedRoom && _batchBeingBuilt.Count < _options.MaxEntryCommands)
        {
            if (_queuedProposals.PeekOvertaking() is not { } next)
                return;
            _ungrantedBytes += Take(next);
        }
    }

    private bool IsInstallBatch() => _batchBeingBuilt is [{ Command: InstallCommand }];

    private long Take(Proposal proposal)
    {
        _queuedProposals.Dequeue(proposal);
        proposal.Stage = ProposalStage.Encoding;
        _batchBeingBuilt.Add(proposal);
        return proposal.EncodedBytes;
    }
}
