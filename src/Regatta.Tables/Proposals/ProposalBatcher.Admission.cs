using Regatta.Core;
using Regatta.Raft.Loop;

namespace Regatta.Tables.Proposals;

// Chooses the writes of the next entry. Only TryAcceptGrant and DequeueBatch are called without the lock.
internal sealed partial class ProposalBatcher
{
    private readonly LogAdmission _admission;
    private readonly LogShare _share;
    private bool _isAwaitingGrant;

    /// <summary>A grant that has arrived after a wait, and is not used yet.</summary>
    private LogGrant? _grant;

    /// <summary>Small writes get an eighth more bytes, so that a flood of large ones cannot have them refused.</summary>
    private bool HasRoomFor(Proposal proposal)
    {
        if (ProposalQueue.IsCheckpoint(proposal))
            return true;
        if (_pendingCount >= _options.MaxPendingWrites)
            return false;
        long reserveBytes = ProposalQueue.IsSmallWrite(proposal) ? _options.MaxPendingBytes / 8 : 0;
        return _pendingCount == 0 || _pendingBytes + proposal.EncodedBytes - reserveBytes <= _options.MaxPendingBytes;
    }

    private bool CanBuildEntry()
    {
        if (!_isAwaitingGrant)
            return _queuedProposals.Count > 0 || _grant is not null;
        return _queuedProposals.PeekOldest() is { EncodedBytes: <= LatencyWindow.SmallBytes }
            || _queuedProposals.PeekOvertaking() is not null;
    }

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

    /// <summary>Fills <see cref="_batchBeingBuilt"/>, which can stay empty.</summary>
    /// <returns>The entry's grant, if it has one. The caller must release it.</returns>
    private LogGrant? DequeueBatch()
    {
        _batchBeingBuilt.Clear();
        lock (_gate)
        {
            _activeEntryBuildCount++;
            LogGrant? grant = _grant;
            _grant = null;
            // Take nothing if Pause() was called after this run was scheduled. The writes stay queued until Resume().
            if (_isPaused)
                return grant;
            grant ??= RequestGrantIfLarge();
            long takenBytes = TakeOldest(grant);
            if (grant is not null)
                _admission.Trim(_share, grant, grant.Bytes - takenBytes);
            TakeOvertaking();
            return grant;
        }
    }

    private LogGrant? RequestGrantIfLarge()
    {
        if (_isAwaitingGrant || _queuedProposals.PeekOldest() is not { } oldest || _queuedProposals.Bytes <= LatencyWindow.SmallBytes)
            return null;
        LogGrant? grant = _admission.Acquire(_share, oldest.EncodedBytes, Math.Min(_queuedProposals.Bytes, _options.MaxEntryBytes));
        _isAwaitingGrant = grant is null;
        return grant;
    }

    /// <returns>The bytes taken.</returns>
    private long TakeOldest(LogGrant? grant)
    {
        long takenBytes = 0;
        long maxBytes = Math.Min(grant?.Bytes ?? LatencyWindow.SmallBytes, _options.MaxEntryBytes);
        while (_batchBeingBuilt.Count < _options.MaxEntryCommands && _queuedProposals.PeekOldest() is { } next)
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
                return grant is not null || next.EncodedBytes <= LatencyWindow.SmallBytes;
            if (next.Command is InstallCommand || IsInstallBatch())
                return false;
            return takenBytes + next.EncodedBytes <= maxBytes;
        }
    }

    private void TakeOvertaking()
    {
        long roomBytes = IsInstallBatch() ? 0 : LatencyWindow.SmallBytes;
        while (_batchBeingBuilt.Count < _options.MaxEntryCommands && _queuedProposals.PeekOvertaking() is { } next)
        {
            if (next.EncodedBytes > roomBytes)
                return;
            roomBytes -= Take(next);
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
