using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Tables.Disks;

namespace Regatta.Tables.Groups;

// This part serves writes, linearizable reads and views at an exact revision. A follower forwards writes and ReadIndex to the leader.
internal sealed partial class TableGroup
{
    public ValueTask<ViewWithChainHash?> OpenViewAsync(long revision, CancellationToken cancellationToken) =>
        _applier.OpenViewAsync(revision, cancellationToken);

    public async ValueTask<long?> GetLastQuorumContactAsync(CancellationToken cancellationToken)
    {
        if (_fault is not null || _context.FailStop.Cause is not null || !IsLeader()
            || _consensus.GetLastQuorumContact() is not { } contact)
            return null;
        await _progress.WaitForIndexAsync(_log.CommitIndex, cancellationToken).ConfigureAwait(false);
        return contact;
    }

    public async Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken)
    {
        for (long index = _progress.Index; Reader.CompactRevision < revision; index = _progress.Index)
            await _progress.WaitForIndexAsync(index + 1, cancellationToken).ConfigureAwait(false);
    }

    private void FailWaiters(string reason)
    {
        TableClosedException failure = new(reason);
        _progress.Fail(failure);
        _viewRequests.Fail(failure);
    }

    public bool IsLeader() => _consensus.IsLeader;

    private ValueTask<ProposalOutcome> ProposeAsLeaderAsync(TableCommand command, CancellationToken cancellationToken)
    {
        if (IsLeader())
            return _batcher.ProposeAsync(command, cancellationToken);
        return new ValueTask<ProposalOutcome>(
            ProposalOutcome.Failed(GroupFailure.NoLeader, "This node is not the table's leader; nothing was written."));
    }

    /// <summary>Retries after a leader change if the command is known to have had no effect.</summary>
    private async ValueTask<ProposalOutcome> ProposeOrForwardAsync(TableCommand command, CancellationToken cancellationToken)
    {
        long startedAt = _context.Time.GetTimestamp();
        while (true)
        {
            if (IsLeader())
            {
                ProposalOutcome localOutcome = await _batcher.ProposeAsync(command, cancellationToken).ConfigureAwait(false);
                bool hasLostLeadership = localOutcome.Failure == GroupFailure.NoLeader && _fault is null;
                if (!hasLostLeadership || _context.Time.GetElapsedTime(startedAt) >= _context.Options.LeaderWaitTimeout)
                    return localOutcome;
            }

            if (await _forwarder.ProposeAsync(command, IsLeader, cancellationToken).ConfigureAwait(false) is { } outcome)
                return outcome;
        }
    }

    /// <summary>
    /// Whether this node's disk is full, or will be when the group's entries are flushed. Each is written up to four more times: twice to
    /// the log's files, and to the table's data and changelog. A node that catches up receives them faster than the level follows.
    /// </summary>
    public bool IsOutOfSpace => !_spec.IgnoresFullDisk && _context.Disk is { Level: not DiskLevel.Normal } disk
        && (disk.Level == DiskLevel.Full || disk.FreeBytes - (4 * UnflushedBytes) < disk.MinFreeBytes);

    /// <summary>Returns why a command would be refused for lack of disk space now, or null. Cheap while no disk is low.</summary>
    public string? GetDiskRefusal(TableCommand command)
    {
        if (!_context.Disks.IsAnyLow)
            return null;
        return _context.Disks.GetWriteRefusalReason(_spec.GetWorstAllowedDiskLevel(command, ReadStoreStatus().Bytes));
    }

    private ProposalOutcome? GetProposalRefusal(TableCommand command)
    {
        if (_context.FailStop.Cause is { } cause)
            return ProposalOutcome.Failed(GroupFailure.Stopped, $"The node is stopping after a failure; nothing was written. {cause}");
        if (GetDiskRefusal(command) is { } refusal)
            return ProposalOutcome.Failed(GroupFailure.DiskFull, refusal);
        return _fault is { } fault ? ProposalOutcome.Failed(GroupFailure.NoLeader, fault) : null;
    }

    private async Task<BarrierOutcome> WaitForReadIndexAsync()
    {
        if (_context.FailStop.Cause is not null || _stopToken.IsCancellationRequested)
            return new BarrierOutcome(GroupFailure.Stopped, "The table's group has stopped.");
        using TimeLimit deadline = new(_context.Options.ReadBarrierTimeout, _context.Time, _stopToken, _context.FailStop.FailureToken);
        try
        {
            while (true)
            {
                BarrierOutcome outcome = await _forwarder.ReadIndexAsync(IsLeader, deadline.Token).ConfigureAwait(false)
                    ?? await _leadershipCheckBarrier.WaitAsync(deadline.Token).ConfigureAwait(false);
                // Reaching the read index is not enough if this node's copy has diverged from the leader's, so check that too.
                if (outcome.Succeeded)
                    await _historyCheck.WaitForLeaderMatchAsync(deadline.Token).ConfigureAwait(false);
                // "Cancelled" here means that the deadline shared by all waiting reads has passed, not that a caller cancelled.
                if (outcome.Failure == GroupFailure.Cancelled)
                    deadline.Token.ThrowIfCancellationRequested();
                // NoLeader means that the leader has changed, so retry with the new one. Return any other outcome.
                if (outcome.Failure != GroupFailure.NoLeader || _fault is not null)
                    return outcome;
            }
        }
        catch (OperationCanceledException)
        {
            if (_stopToken.IsCancellationRequested || _context.FailStop.Cause is not null)
                return new BarrierOutcome(GroupFailure.Stopped, "The table's group has stopped.");
            return new BarrierOutcome(GroupFailure.NoLeader, _forwarder.DescribeNoLeader());
        }
    }

    private async Task<BarrierOutcome> ConfirmLeadershipAsync(bool waitsForApply)
    {
        if (_context.FailStop.Cause is not null || _stopToken.IsCancellationRequested)
            return new BarrierOutcome(GroupFailure.Stopped, "The table's group has stopped.");
        if (_fault is { } fault)
            return new BarrierOutcome(GroupFailure.NoLeader, fault);
        using TimeLimit deadline = new(_context.Options.ReadBarrierTimeout, _context.Time, _stopToken, _context.FailStop.FailureToken);
        try
        {
            if (!_consensus.IsLeader)
                return new BarrierOutcome(GroupFailure.NoLeader, "This node is not the table's leader.");
            if (!await _consensus.ConfirmLeadershipAsync(deadline.Token).ConfigureAwait(false))
                return new BarrierOutcome(GroupFailure.NoLeader, "The table has no leader.");
            // Read the commit index only after confirming leadership. Until then, the index might not cover entries from earlier terms, or
            // an entry that followers have applied while the leader is still syncing it to disk.
            if (waitsForApply)
                await _progress.WaitForIndexAsync(_log.CommitIndex, deadline.Token).ConfigureAwait(false);
            return default;
        }
        catch (OperationCanceledException)
        {
            if (_stopToken.IsCancellationRequested || _context.FailStop.Cause is not null)
                return new BarrierOutcome(GroupFailure.Stopped, "The table's group has stopped.");
            return new BarrierOutcome(
                GroupFailure.NoLeader, $"Leadership was not confirmed within {_context.Options.ReadBarrierTimeout.TotalSeconds} s.");
        }
    }
}
