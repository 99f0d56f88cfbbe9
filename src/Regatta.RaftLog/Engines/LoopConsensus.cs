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
    private readonly EntryLog _entries;
    private readonly ConsensusLoop _loop;
    private readonly ILogger _logger;
    private TaskCompletionSource _changed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private IThreadPoolWorkItem? _writes;
    private LoopGroup? _group;

    /// <summary>The Raft core to propose entries to. Set only while <see cref="IReplica.TakeTurn"/> runs.</summary>
    private RaftCore? _proposer;

    public LoopConsensus(EngineContext context, ConsensusLoop loop, GroupReplica replica)
    {
        (_context, _loop, _replica, _entries) = (context, loop, replica, replica.Log);
        _logger = context.Loggers.CreateLogger<LoopConsensus>();
    }

    public event Action<long>? LeaderChanged;

    public long LeaderNodeId => _group?.View.Leader ?? 0;

    public bool Leads => _group?.View.IsReady ?? false;

    public bool IsPreferredLeader => _context.Members.IsPreferredLeader(_replica.GroupId);

    public bool DefersElection => _replica.DefersElection();

    private LoopGroup Group => _group ?? throw new InvalidOperationException("The group has not started.");

    public string? FindFault() => null;

    public async Task<bool> StartAsync(CancellationToken cancellationToken)
    {
        RaftCore core = _entries.NewCore((int)_context.NodeId, _context.Members.Founding, _loop.CoreOptions);
        bool isAlone = core.Membership.Voters == NodeSet.Of((int)_context.NodeId);
        // The loop's thread can invoke our callbacks before Add returns, so they must cope with _group being null.
        _group = _loop.Add(_replica.GroupId, core, this);
        if (!isAlone)
            return false;
        using CancellationTokenSource any = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, _context.FailStop.Token);
        try
        {
            await WaitForLeaderAsync(view => view.Leader == _context.NodeId, any.Token).ConfigureAwait(false);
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
        Volatile.Write(ref _writes, batcher);
        Group.RequestTurn();
    }

    public Task ReplicateAsync(ReadOnlyMemory<byte> payload, IProposalWaiters callers)
    {
        RaftCore core = _proposer ?? throw new InvalidOperationException("An entry was proposed out of turn.");
        if (core.Propose() == 0)
        {
            callers.Fail(GroupFailure.NoLeader, "This node is not the table's leader; nothing was written.");
            return Task.CompletedTask;
        }

        _entries.Propose(core.Term, payload, callers);
        // Let the batcher build the next entry without waiting for this one to be synced.
        callers.FreeSlot();
        return callers.Settled;
    }

    public void TellCommit()
    {
        // Nothing to do: RaftCore sends the commit index to the followers automatically.
    }

    public async ValueTask<bool> ConfirmLeadershipAsync(CancellationToken cancellationToken) =>
        await Group.ConfirmAsync().WaitAsync(cancellationToken).ConfigureAwait(false);

    public long? LastQuorumContact() => _group?.LastQuorumContact();

    public async Task<string?> HandOverAsync(IPeer peer, CancellationToken cancellationToken)
    {
        long term = Group.View.Term;
        Group.TransferLeadership((int)peer.NodeId);
        using TimeLimit limit = new(_context.Options.CampaignTimeout, _context.Time, cancellationToken);
        try
        {
            // Return as soon as any node is elected, even if it is not the transfer's target. Writes are blocked until we return. Waiting
            // longer could make forwarded writes fail, because the forwarding node gives up soon after the leader changes.
            long elected = await WaitForLeaderAsync(
                view => view.Leader != 0 && (view.Leader != _context.NodeId || view.Term > term), limit.Token).ConfigureAwait(false);
            return elected == peer.NodeId ? null : $"Node {elected} was elected instead of node {peer.NodeId}.";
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

    public long AcknowledgedIn(long term) => _entries.MatchedIn(term);

    public async Task CompactAsync(long flushed, long retainBytes)
    {
        if (!_entries.CanCompact(flushed, retainBytes))
            return;
        Task synced = Task.CompletedTask;
        await Group.RunAsync(core =>
        {
            synced = _entries.CompactAsync(flushed, retainBytes);
            core.Compact(_entries.Snapshot.Index);
        }).ConfigureAwait(false);
        await synced.ConfigureAwait(false);
    }

    public async Task<string?> ChangeMembersAsync(GroupMembers next, CancellationToken cancellationToken)
    {
        string? whyNot = "the node is stopping";
        await Group.RunAsync(core =>
        {
            whyNot = WhyNot(core, next.Membership) ?? core.ProposeMembership(next.Membership);
            if (whyNot is null)
                _entries.Propose(core.Term, next);
        }).WaitAsync(cancellationToken).ConfigureAwait(false);
        return whyNot;
    }

    public ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long from, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        throw new NotSupportedException($"A group does not serve {method}: node {from} runs another consensus engine.");

    void IReplica.TakeTurn(RaftCore core)
    {
        if (_entries.IsBacklogged)
        {
            Group.RequestTurn();
            return;
        }

        _proposer = core;
        try
        {
            Interlocked.Exchange(ref _writes, null)?.Execute();
        }
        finally
        {
            _proposer = null;
        }
    }

    void IReplica.Write(Raft.Core.HardState state) => _entries.WriteHardState(state.Term, state.Vote);

    void IReplica.WriteEmpty(long term) => _entries.Propose(term, default, null);

    void IReplica.Write(long first, ReadOnlySpan<byte[]> records) => _entries.Write(first, [.. records]);

    ReadOnlyMemory<byte> IReplica.Read(long index) => _entries.ReadContent(index);

    void IReplica.Commit(long index) => _entries.AdvanceCommit(index);

    void IReplica.OnAcknowledged(long term, long index) => _entries.NoteMatched(term, index);

    void IReplica.OnChanged(GroupView view)
    {
        if (!view.IsReady)
        {
            foreach (ProposedEntry entry in _entries.TakeProposals(uncommitted: true))
                entry.Waiters.Lost("this node lost the leadership");
        }

        if (view.Leader != 0)
            LogLeader(_replica.GroupId, view.Leader, view.Term);
        LeaderChanged?.Invoke(view.Leader);
        Interlocked.Exchange(ref _changed, new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
    }

    bool IReplica.RefusesLeader(int leader, long term) => _replica.Leaders.Refuses(leader, term);

    void IReplica.OnContradiction(int leader, long term) => _replica.Leaders.OnContradiction(leader, term);

    void IReplica.NeedSnapshot(int leader, long index) => _replica.NeedSnapshot(leader, index);

    bool IReplica.RefusesData(bool isBehind) => _replica.RefusesData(isBehind);

    bool IReplica.IsData(byte[] record) => !LogRecord.IsConfiguration(record) && !LogRecord.Payload(record).IsEmpty;

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group}: node {Leader} leads in term {Term}")]
    private partial void LogLeader(long group, long leader, long term);

    /// <summary>
    /// Returns the reason to refuse a change of voters, or null if the change is safe. A node does not vote until it has learned that it
    /// belongs to the group, so a majority of the proposed voters must have learned that already.
    /// </summary>
    private static string? WhyNot(RaftCore core, Membership next)
    {
        NodeSet able = NodeSet.Of(core.Id);
        foreach (ref readonly Progress progress in core.Progress)
            able = progress.IsMember ? able.With(progress.Node) : able;
        return next.Voters == core.Membership.Voters || able.IsMajorityOf(next.Voters)
            ? null
            : "too few of the new voters have received the membership change yet";
    }

    private async Task<long> WaitForLeaderAsync(Func<GroupView, bool> isAwaited, CancellationToken cancellationToken)
    {
        while (true)
        {
            Task changed = Volatile.Read(ref _changed).Task;
            if (Group.View is var view && isAwaited(view))
                return view.Leader;
            await changed.WaitAsync(cancellationToken).ConfigureAwait(false);
        }
    }
}
