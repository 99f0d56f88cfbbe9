using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog;
using Regatta.Server;
using Regatta.Tables;
using Regatta.Testing.Tables;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>
/// A table's group on one node. It learns of commits and leaders late. When it is cut off, it believes in its leader, or its own
/// leadership, for an election timeout. While its disk hangs, it is silent and believes in them without end.
/// </summary>
internal sealed class SimulatedGroup : ITableGroup
{
    private const string Stopped = "The table's group has stopped.";
    private const string Uncompared = "its state has not been compared with the leader's yet";
    private const string NoLeader = "The table has no leader that this node can reach; nothing was written, try again.";

    private readonly SimulatedHost _host;
    private readonly WakeAllSignal _changed = new();
    private readonly Dictionary<LogEntry, TaskCompletionSource<ProposalOutcome>> _proposals = [];
    private readonly Dictionary<TaskCompletionSource<ViewWithChainHash?>, long> _views = [];
    private long _commit;
    private long? _silentSince;
    private bool _isApplying;
    private bool _isSuspended;
    private bool _isStopped;

    public SimulatedGroup(SimulatedHost host, Replica replica, SharedLog log)
    {
        (_host, Replica, Log, Term) = (host, replica, log, log.Term);
        // A single node knows that its whole log is committed.
        if (host.Nodes.Length == 1)
            ApplyUpTo(log.Commit);
        else if (host.Disk.Tables[GroupId].Logged.Position.Index > 0 && !replica.Spec.ServesBeforeHistoryCheck)
            UnavailableReason = Uncompared;
    }

    public Replica Replica { get; }

    public SharedLog Log { get; }

    public long GroupId => Replica.Spec.GroupId;

    public ITableReader Reader => Replica.Store;

    public long Term { get; private set; }

    public long LeaderNodeId { get; private set; }

    public string? Fault => null;

    public string? UnavailableReason { get; private set; }

    /// <summary>The virtual time since which it has waited for its hung files; null: it does not wait.</summary>
    public TimeSpan? StalledSince { get; private set; }

    public GroupStatus Status => new(
        GroupId, LeaderNodeId, Term, 1, _commit, _commit, Replica.Applied, 0, 0, 0, Reader.ReadChainHash(0).OldestRevision,
        _isStopped ? Stopped : UnavailableReason);

    private bool Leads => LeaderNodeId == _host.NodeId;

    private bool ReachesLeader => Log.Works && Reaches(Log.Leader!);

    private bool HasContact => ReachesLeader && Term == Log.Term;

    private bool IsRunning => !_isStopped && !_host.IsHung;

    /// <summary>Whether Raft's messages get to a member and back.</summary>
    public bool Reaches(SimulatedGroup member) => IsRunning && member.IsRunning && _host.Reaches(member._host);

    /// <summary>Hears from the leader soon, or notices its silence.</summary>
    public void Listen()
    {
        if (_host.IsHung)
        {
            _silentSince = null;
        }
        else if (ReachesLeader)
        {
            _host.Machine.After(_host.Scheduler.Milliseconds(0.05, 1), OnHeartbeat);
        }
        else if (_silentSince is null)
        {
            long? since = _silentSince = _host.Machine.GetTimestamp();
            _host.Machine.After(_host.Scheduler.Milliseconds(1000, 1500), () =>
            {
                if (_silentSince != since)
                    return;
                Follow(0, Term);
                FailProposals(before: long.MaxValue);
            });
        }
    }

    public async ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        _host.Proposed(GroupId, command);
        if (await AwaitLeaderAsync(() => HasContact || Leads || (_host.IsHung && LeaderNodeId != 0), cancellationToken)
            is { Succeeded: false } failed)
            return ProposalOutcome.Failed(failed.Failure, failed.Reason!);
        if (_host.GetDiskRefusal(GroupId, command) is { } refusal)
            return ProposalOutcome.Failed(GroupFailure.DiskFull, refusal);
        EntryWriter writer = new();
        writer.Append(command);
        LogEntry entry = new(Term, writer.ToPayload()) { Proposed = _host.Scheduler.Now, Command = command };
        TaskCompletionSource<ProposalOutcome> outcome = _proposals[entry] = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (Term == Log.Term)
            Log.Append(entry);
        using (cancellationToken.Register(() => outcome.TrySetResult(Unknown("The call was cancelled."))))
            return await outcome.Task;
    }

    public async ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken)
    {
        await Task.Delay(TimeSpan.FromMilliseconds(1), _host.Machine, CancellationToken.None);
        long? index = null;
        return await AwaitLeaderAsync(
            () => Log.Stall != GroupStall.BlocksBarriers && Replica.Applied.Index >= (index ??= HasContact ? Log.Commit : null),
            cancellationToken);
    }

    public async ValueTask<long?> GetLastQuorumContactAsync(CancellationToken cancellationToken)
    {
        if (!Leads || !HasContact)
            return null;
        (long contact, long index) = (_host.Machine.GetTimestamp(), Log.Commit);
        while (Replica.Applied.Index < index)
            await NextChangeAsync(cancellationToken);
        return _host.Nodes.Length == 1 ? contact : contact - (contact % _host.Options.Groups.HeartbeatInterval.Ticks);
    }

    public async ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken)
    {
        while (Reader.Revision < revision)
            await NextChangeAsync(cancellationToken);
    }

    public async Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken)
    {
        while (Reader.CompactRevision < revision)
            await NextChangeAsync(cancellationToken);
    }

    public async ValueTask<ViewWithChainHash?> OpenViewAsync(long revision, CancellationToken cancellationToken)
    {
        if (_isStopped)
            throw new TableClosedException(Stopped);
        if (Reader.Revision >= revision)
            return Reader.Revision == revision ? Replica.OpenView() : null;
        TaskCompletionSource<ViewWithChainHash?> view = new(TaskCreationOptions.RunContinuationsAsynchronously);
        _views.Add(view, revision);
        return await view.Task.WaitAsync(cancellationToken);
    }

    public async ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken)
    {
        if (await AwaitLeaderAsync(() => HasContact, cancellationToken) is { Succeeded: false } failed)
            return failed.Reason;
        if (Log.Members.Find(member => member._host.NodeId == nodeId && Log.Leader?.Reaches(member) == true) is not { } successor)
            return $"node {nodeId} cannot be reached";
        if (successor != Log.Leader)
            Log.TransferTo(successor);
        return (await AwaitLeaderAsync(() => LeaderNodeId == nodeId, cancellationToken)).Reason;
    }

    public void SuspendApplying(bool isSuspended)
    {
        _isSuspended = isSuspended;
        if (!isSuspended && !_isStopped)
            Listen();
    }

    /// <summary>Continues from a snapshot. It loses its proposals and its leadership.</summary>
    public void Restart(MemoryState snapshot, bool isCompared)
    {
        Replica.Replace(snapshot, endsViews: false);
        FailProposals(before: long.MaxValue);
        foreach ((TaskCompletionSource<ViewWithChainHash?> view, long revision) in _views)
        {
            if (revision <= Reader.Revision && _views.Remove(view))
                view.SetResult(revision == Reader.Revision ? Replica.OpenView() : null);
        }
        if (!isCompared && _host.Nodes.Length > 1)
            UnavailableReason = Uncompared;
        Follow(0, Term);
        if (Log.Leader == this)
            Log.ElectAnother();
        _changed.Raise();
    }

    /// <summary>Stops in an orderly way.</summary>
    public ValueTask DisposeAsync()
    {
        if (Log.Leader == this && Log.Works && Log.Members.Find(member => member != this && Reaches(member)) is { } successor)
            Log.TransferTo(successor);
        if (!_isStopped)
            Replica.Flush();
        Abort();
        return ValueTask.CompletedTask;
    }

    public void Abort()
    {
        (_isStopped, LeaderNodeId) = (true, 0);
        Replica.Store.Close();
        FailProposals(before: long.MaxValue);
        foreach (TaskCompletionSource<ViewWithChainHash?> view in _views.Keys)
            view.TrySetException(new TableClosedException(Stopped));
        _changed.Raise();
        Log.Members.Remove(this);
        Log.Review();
    }

    private static ProposalOutcome Unknown(string reason) => ProposalOutcome.Failed(GroupFailure.Unknown, reason);

    private Task NextChangeAsync(CancellationToken cancellationToken) =>
        _isStopped ? throw new TableClosedException(Stopped) : _changed.Next.WaitAsync(cancellationToken);

    private async ValueTask<BarrierOutcome> AwaitLeaderAsync(Func<bool> isDone, CancellationToken cancellationToken)
    {
        if (!_isStopped && !isDone())
        {
            using TimeLimit limit = new(_host.Options.Groups.LeaderWaitTimeout, _host.Machine, cancellationToken);
            while (!_isStopped && !isDone() && !limit.Token.IsCancellationRequested)
                await _changed.Next.WaitAsync(limit.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        return _isStopped ? new(GroupFailure.Stopped, Stopped)
            : cancellationToken.IsCancellationRequested ? new(GroupFailure.Cancelled, "The call was cancelled; nothing was written.")
            : isDone() ? default
            : new(GroupFailure.NoLeader, NoLeader);
    }

    private void OnHeartbeat()
    {
        if (!ReachesLeader)
            return;
        (_silentSince, _commit) = (null, Log.Commit);
        Follow(Log.Leader!._host.NodeId, Log.Term);
        if (_isApplying || (Log.Stall == GroupStall.FollowersLag && !Leads))
            return;
        _isApplying = true;
        _host.Machine.After(_host.Disk.ApplyDelay + _host.Scheduler.Milliseconds(0.05, 1), () =>
        {
            _isApplying = false;
            StalledSince = _host.Disk.AreTablesHung && Replica.Applied.Index < _commit ? StalledSince ?? _host.Scheduler.Now : null;
            if (!_isStopped && !_isSuspended && StalledSince is null)
                ApplyUpTo(_commit);
        });
    }

    private void Follow(long leader, long term)
    {
        if ((LeaderNodeId, Term) == (leader, term))
            return;
        (LeaderNodeId, Term) = (leader, term);
        _host.OnLeaderChanged(GroupId);
    }

    private void ApplyUpTo(long index)
    {
        while (Replica.Applied.Index < index)
        {
            LogEntry entry = Log[Replica.Applied.Index + 1];
            CommandResult? result = Replica.Apply(entry, _proposals.Remove(entry, out TaskCompletionSource<ProposalOutcome>? proposer));
            proposer?.TrySetResult(ProposalOutcome.Applied(result!));
            foreach ((TaskCompletionSource<ViewWithChainHash?> view, long revision) in _views)
            {
                if (revision <= Reader.Revision && _views.Remove(view))
                    view.SetResult(Replica.OpenView());
            }
        }
        FailProposals(before: Replica.Applied.Term);
        UnavailableReason = null;
        _changed.Raise();
    }

    /// <param name="before">A term.</param>
    private void FailProposals(long before)
    {
        foreach ((LogEntry entry, TaskCompletionSource<ProposalOutcome> proposer) in _proposals)
        {
            if (entry.Term < before && _proposals.Remove(entry))
                proposer.TrySetResult(Unknown("The table's leader has changed."));
        }
    }
}
