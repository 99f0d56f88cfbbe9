using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.Raft.Loop;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>
/// Runs one table's Raft group on Regatta's own engine, by connecting the group's log and proposals to the node's
/// <see cref="ConsensusLoop"/>. The <see cref="IReplica"/> members of this class are called on the loop's thread.
/// </summary>
internal sealed partial class LoopConsensus : IConsensus, IReplica
{
    private readonly EngineContext _context;
    private readonly GroupReplica _replica;
    private readonly EntryLog _log;
    private readonly ConsensusLoop _loop;
    private readonly ILogger _logger;
    private TaskCompletionSource _viewChanged = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private IThreadPoolWorkItem? _scheduledBatcher;
    private LoopGroup? _group;

    /// <summary>Set only while <see cref="IReplica.ProposeQueued"/> runs.</summary>
    private RaftCore? _proposingCore;

    public LoopConsensus(EngineContext context, ConsensusLoop loop, GroupReplica replica)
    {
        (_context, _loop, _replica, _log) = (context, loop, replica, replica.Log);
        _logger = context.Loggers.CreateLogger<LoopConsensus>();
    }

    public event Action<long>? LeaderChanged;

    public long LeaderNodeId => _group?.View.Leader ?? 0;

    public bool IsLeader => _group?.View.IsReadyLeader ?? false;

    public bool IsPreferredLeader => _context.Members.IsPreferredLeader(_replica.GroupId);

    public bool ShouldDeferElection => _replica.ShouldDeferElection();

    private LoopGroup Group => _group ?? throw new InvalidOperationException("The group has not started.");

    public string? FindFault() => null;

    public async Task<bool> StartAsync(CancellationToken cancellationToken)
    {
        RaftCore core = _log.CreateCore((int)_context.NodeId, _context.Members.InitialMembership, _loop.FlowControl);
        bool isSoleVoter = core.Membership.Voters == NodeSet.Of((int)_context.NodeId);
        // The loop's thread can invoke our callbacks before Add returns, so they must cope with _group being null.
        _group = _loop.Add(_replica.GroupId, core, this);
        if (!isSoleVoter)
            return false;
        using CancellationTokenSource linked =
            CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, _context.FailStop.FailureToken);
        try
        {
            await WaitForLeaderAsync(view => view.Leader == _context.NodeId, linked.Token).ConfigureAwait(false);
            return true;
        }
        catch (OperationCanceledException) when (_context.FailStop.Cause is { } cause)
        {
            throw new IOException(cause);
        }
    }

    public async ValueTask DisposeAsync()
    {
        if (_group is { } group)
            await group.RemoveAsync().ConfigureAwait(false);
    }

    public void Schedule(IThreadPoolWorkItem batcher)
    {
        Volatile.Write(ref _scheduledBatcher, batcher);
        Group.SchedulePropose();
    }

    public Task ReplicateAsync(ReadOnlyMemory<byte> payload, IProposalWaiters waiters)
    {
        RaftCore core = _proposingCore ?? throw new InvalidOperationException("An entry was proposed out of turn.");
        if (core.Propose() == 0)
        {
            waiters.Fail(GroupFailure.NoLeader, "This node is not the table's leader; nothing was written.");
            return Task.CompletedTask;
        }

        _log.Propose(core.Term, payload, waiters);
        // Let the batcher build the next entry without waiting for this one to be synced.
        waiters.AllowNextEntry();
        return waiters.Completion;
    }

    public void BroadcastCommit()
    {
        // Nothing to do: RaftCore sends the commit index to the followers automatically.
    }

    public async ValueTask<bool> ConfirmLeadershipAsync(CancellationToken cancellationToken) =>
        await Group.ConfirmLeadershipAsync().WaitAsync(cancellationToken).ConfigureAwait(false);

    public long? GetLastQuorumContact() => _group?.GetLastQuorumContact();

    public async Task<string?> TransferLeadershipAsync(IPeer peer, CancellationToken cancellationToken)
    {
        long term = Group.View.Term;
        Group.TransferLeadership((int)peer.NodeId);
        using TimeLimit timeout = new(_context.Options.TransferCampaignTimeout, _context.Time, cancellationToken);
        try
        {
            // Return as soon as any node is elected, even if it is not the transfer's target. Writes are blocked until we return. Waiting
            // longer could make forwarded writes fail, because the forwarding node gives up soon after the leader changes.
            long newLeader = await WaitForLeaderAsync(
                view => view.Leader != 0 && (view.Leader != _context.NodeId || view.Term > term), timeout.Token).ConfigureAwait(false);
            return newLeader == peer.NodeId ? null : $"Node {newLeader} was elected instead of node {peer.NodeId}.";
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return $"Node {peer.NodeId} was not elected: it may lag.";
        }
        finally
        {
            Group.TransferLeadership(0);
        }
    }

    public long GetAckedIndex(long term) => _log.GetAckedIndex(term);

    public async Task CompactAsync(long flushedIndex, long retainBytes)
    {
        if (!_log.CanCompact(flushedIndex, retainBytes))
            return;
        Task syncTask = Task.CompletedTask;
        await Group.RunAsync(core =>
        {
            syncTask = _log.CompactAsync(flushedIndex, retainBytes);
            core.Compact(_log.Snapshot.Index);
        }).ConfigureAwait(false);
        await syncTask.ConfigureAwait(false);
    }

    public async Task<string?> ChangeMembersAsync(GroupMembers next, CancellationToken cancellationToken)
    {
        string? error = "the node is stopping";
        await Group.RunAsync(core =>
        {
            error = ValidateVoters(core, next.Membership) ?? core.ProposeMembership(next.Membership);
            if (error is null)
                _log.ProposeMembership(core.Term, next);
        }).WaitAsync(cancellationToken).ConfigureAwait(false);
        return error;
    }

    public ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long from, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        throw new NotSupportedException($"A group does not serve {method}: node {from} runs another consensus engine.");

    void IReplica.ProposeQueued(RaftCore core)
    {
        if (_log.IsSyncBacklogFull)
        {
            Group.SchedulePropose();
            return;
        }

        _proposingCore = core;
        try
        {
            Interlocked.Exchange(ref _scheduledBatcher, null)?.Execute();
        }
        finally
        {
            _proposingCore = null;
        }
    }

    void IReplica.Write(Raft.Core.HardState state) => _log.WriteHardState(state.Term, state.Vote);

    void IReplica.WriteEmptyEntry(long term) => _log.Propose(term, default, null);

    void IReplica.QueueLogWrite(long first, ReadOnlySpan<byte[]> records) => _log.Write(first, [.. records]);

    ReadOnlyMemory<byte> IReplica.Read(long index) => _log.ReadContent(index);

    void IReplica.OnCommitted(long index) => _log.AdvanceCommit(index);

    void IReplica.OnAckSentToLeader(long term, long index) => _log.RecordAckToLeader(term, index);

    void IReplica.OnLeadershipChanged(LeadershipView view)
    {
        if (!view.IsReadyLeader)
        {
            foreach (ProposedEntry entry in _log.TakeProposals(uncommittedOnly: true))
                entry.Waiters.OnOutcomeUnknown("this node lost the leadership");
        }

        if (view.Leader != 0)
            LogLeader(_replica.GroupId, view.Leader, view.Term);
        LeaderChanged?.Invoke(view.Leader);
        Interlocked.Exchange(ref _viewChanged, new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
    }

    bool IReplica.RefusesLeader(int leader, long term) => _replica.DivergenceCheck.RefusesLeader(leader, term);

    void IReplica.OnDivergence(int leader, long term) => _replica.DivergenceCheck.OnDivergence(leader, term);

    void IReplica.RequestSnapshot(int leader, long index) => _replica.RequestSnapshot(leader, index);

    bool IReplica.RefusesWritesOnFullDisk(bool isBehind) => _replica.RefusesWritesOnFullDisk(isBehind);

    bool IReplica.IsWriteRecord(byte[] record) => !LogRecord.IsConfiguration(record) && !LogRecord.GetPayload(record).IsEmpty;

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group}: node {Leader} leads in term {Term}")]
    private partial void LogLeader(long group, long leader, long term);

    /// <summary>
    /// A node does not vote until it has learned that it belongs to the group, so a majority of the proposed voters must have learned that
    /// already.
    /// </summary>
    private static string? ValidateVoters(RaftCore core, Membership next)
    {
        NodeSet informedNodes = NodeSet.Of(core.Id);
        foreach (ref readonly Progress progress in core.Progress)
            informedNodes = progress.HasConfirmedMembership ? informedNodes.With(progress.Node) : informedNodes;
        if (next.Voters == core.Membership.Voters || informedNodes.IsMajorityOf(next.Voters))
            return null;
        return "too few of the new voters have received the membership change yet";
    }

    private async Task<long> WaitForLeaderAsync(Func<LeadershipView, bool> predicate, CancellationToken cancellationToken)
    {
        while (true)
        {
            Task changed = Volatile.Read(ref _viewChanged).Task;
            LeadershipView view = Group.View;
            if (predicate(view))
                return view.Leader;
            await changed.WaitAsync(cancellationToken).ConfigureAwait(false);
        }
    }
}
