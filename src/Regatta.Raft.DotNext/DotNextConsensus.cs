using System.Diagnostics;
using System.Globalization;
using DotNext.Net.Cluster.Consensus.Raft;
using Microsoft.Extensions.Logging;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

internal sealed class DotNextConsensus : IConsensus
{
    private readonly long _groupId;
    private readonly EngineContext _context;
    private readonly DotNextNode _node;
    private readonly GroupReplica _replica;
    private readonly EntryLog _entryLog;
    private readonly DotNextLogAdapter _log;
    private readonly ConsensusGroup _group;
    private readonly ReplicationStallDetector _stallDetector;
    private readonly CancellationTokenSource _stopping = new();
    private readonly CancellationToken _stopToken;
    private int _isHandlingHeartbeat;

    public DotNextConsensus(EngineContext context, DotNextNode node, GroupReplica replica)
    {
        (_context, _node, _replica, _groupId, _entryLog) = (context, node, replica, replica.GroupId, replica.Log);
        _stopToken = _stopping.Token;
        _log = new DotNextLogAdapter(Path.Combine(context.ScratchPath, _groupId.ToString(CultureInfo.InvariantCulture)), _entryLog,
            replica.Progress, replica.GetFlushedIndex);
        _group = new ConsensusGroup(_log, context, replica, new ConsensusLogger(context.Loggers.CreateLogger<ConsensusGroup>(), _groupId));
        _group.LeaderChanged += (_, leader) => LeaderChanged?.Invoke(leader?.NodeId ?? 0);
        _stallDetector = new ReplicationStallDetector(_entryLog, context.Options.ReplicationStallTimeout, context.Time);
    }

    public EntryLog Log => _entryLog;

    public event Action<long>? LeaderChanged;

    public long LeaderNodeId => _group.LeaderNodeId;

    public bool IsLeader
    {
        get
        {
            try
            {
                return _group.IsLeader;
            }
            catch (UnreachableException)
            {
                // DotNext has hit an internal error. FindFault() reports the error, so it can be ignored here.
                return false;
            }
        }
    }

    /// <inheritdoc/>
    /// <remarks>DotNext stops replicating after an internal error. Without this check, callers would wait forever.</remarks>
    public string? FindFault()
    {
        try
        {
            if (_group.IsLeader && _stallDetector.IsStalled(_group.LastBroadcastAt))
                return "commits nothing although its log is synced; restart the node.";
            return null;
        }
        catch (Exception e)
        {
            return $"is broken; restart the node. {e.Message}";
        }
    }

    public async Task<bool> StartAsync(CancellationToken cancellationToken)
    {
        await _log.CloseBaseLogAsync().ConfigureAwait(false);
        await _group.StartAsync(cancellationToken).ConfigureAwait(false);
        _node.Add(_groupId, this);
        return _context.Members.IsSingleNode;
    }

    public Task<string?> ChangeMembersAsync(GroupMembers next, CancellationToken cancellationToken) =>
        throw new NotSupportedException("The dotnext engine cannot change a group's members.");

    public async ValueTask DisposeAsync()
    {
        _node.Remove(_groupId, this);
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _group.StopAsync(CancellationToken.None).ConfigureAwait(false);
        await _group.DisposeAsync().ConfigureAwait(false);
        _stopping.Dispose();
    }

    public void Schedule(IThreadPoolWorkItem batcher) => ThreadPool.UnsafeQueueUserWorkItem(batcher, preferLocal: false);

    public async Task ReplicateAsync(ReadOnlyMemory<byte> payload, IProposalWaiters waiters)
    {
        // The entry normally gets LastElectedTerm, which is set when a new leader appends its initial empty entry. A single-node group
        // never appends that entry, so it uses the log's current term instead.
        ProposedEntry proposal = new(waiters);
        ProposalLogEntry entry = new(_context.Members.IsSingleNode ? _entryLog.Term : _log.LastElectedTerm, payload, proposal);
        try
        {
            await _group.ReplicateAsync(entry, _stopToken).ConfigureAwait(false);
        }
        catch (OperationCanceledException) when (proposal.IsInLog && _stopToken.IsCancellationRequested)
        {
            // The group is stopping, but the entry is already in the log, so do not fail its callers here. They get a result if the entry
            // is still applied, or an error once the group has stopped.
        }
        catch (Exception e)
        {
            if (proposal.IsInLog)
                waiters.OnOutcomeUnknown(e is NotLeaderException ? "this node lost the leadership" : e.Message);
            else if (_context.FailStop.Cause is not null || _stopToken.IsCancellationRequested)
                waiters.Fail(GroupFailure.Stopped, "The table's group has stopped; nothing was written.");
            else
                waiters.Fail(GroupFailure.NoLeader, $"This node is not the table's leader; nothing was written. {e.Message}");
        }
    }

    /// <summary>Sends the commit index to the followers now, so that they need not wait for the next heartbeat to learn it.</summary>
    public void BroadcastCommit()
    {
        if (_context.Members.IsSingleNode || !IsLeader)
            return;
        // Read the commit index before the term, in case the term changes in between. Pairing the index with a later term is safe, because
        // later leaders have all committed entries. Pairing it with an earlier term is not.
        long commit = _entryLog.CommitIndex;
        _node.CommitNotices.Broadcast(new CommitNotice(_groupId, _entryLog.Term, commit));
    }

    public async ValueTask<bool> ConfirmLeadershipAsync(CancellationToken cancellationToken)
    {
        try
        {
            await _group.ConfirmLeadershipAsync(cancellationToken).ConfigureAwait(false);
            return true;
        }
        catch (NotLeaderException)
        {
            return false;
        }
    }

    public long? GetLastQuorumContact() => IsLeader ? _group.GetLastQuorumContact() : null;

    public async Task<string?> TransferLeadershipAsync(IPeer peer, CancellationToken cancellationToken)
    {
        ReadOnlyMemory<byte> reply = await peer.CallAsync(_groupId, PeerMethod.Campaign, default, cancellationToken)
            .WaitAsync(2 * _context.Options.TransferCampaignTimeout, _context.Time, cancellationToken).ConfigureAwait(false);
        return PeerMessageCodec.DecodeNumber(reply) == 1 ? null : $"Node {peer.NodeId} was not elected: it may lag.";
    }

    public long GetAckedIndex(long term) => _entryLog.GetAckedIndex(term);

    public Task CompactAsync(long flushedIndex, long retainBytes) => _entryLog.CompactAsync(flushedIndex, retainBytes);

    public async ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long from, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        switch (method)
        {
            case PeerMethod.Append:
                return RaftMessages.Encode(
                    await AppendAsync(from, RaftMessages.DecodeAppend(request), cancellationToken).ConfigureAwait(false));
            case PeerMethod.Vote:
                return await _group.OnVoteAsync(from, RaftMessages.DecodeVote(request), cancellationToken).ConfigureAwait(false);
            case PeerMethod.PreVote:
                return await _group.OnPreVoteAsync(from, RaftMessages.DecodeVote(request), cancellationToken).ConfigureAwait(false);
            case PeerMethod.InstallSnapshot:
                return RaftMessages.Encode(
                    await OnSnapshotAsync(from, RaftMessages.DecodeSnapshot(request), cancellationToken).ConfigureAwait(false));
            case PeerMethod.Campaign:
                bool isLeader =
                    await _group.CampaignAsync(_context.Options.TransferCampaignTimeout, cancellationToken).ConfigureAwait(false);
                return PeerMessageCodec.EncodeNumbers(isLeader ? 1 : 0);
            default:
                throw new NotSupportedException($"A group does not serve {method}.");
        }
    }

    /// <returns>The heartbeat, or null if this node is not the leader or no heartbeat is due.</returns>
    public Heartbeat? CreateHeartbeat(long node, long now)
    {
        if (!_group.IsHeartbeatDue(node, now))
            return null;
        long term = _log.LastElectedTerm;
        if (_entryLog.GetIndexesInTerm(term) is not { } end)
            return null;
        return new Heartbeat(_groupId, term, end.LastIndex, end.CommitIndex);
    }

    /// <returns>True if heartbeats may be sent: this node leads and its replication works.</returns>
    public bool Tick(long now)
    {
        try
        {
            return _group.TickLeader(now);
        }
        catch (UnreachableException)
        {
            // DotNext has hit an internal error, which FindFault() reports. Stop sending heartbeats, so that another node can become the
            // leader.
            return false;
        }
    }

    /// <param name="sentAt">A timestamp taken before the heartbeat was sent.</param>
    public void OnHeartbeatReply(long node, Heartbeat heartbeat, HeartbeatReply reply, long sentAt) =>
        _group.OnHeartbeatReply(node, heartbeat.Term, reply, sentAt);

    /// <summary>Returns an empty reply if the previous heartbeat is still being processed.</summary>
    public async ValueTask<HeartbeatReply> OnHeartbeatAsync(long from, Heartbeat heartbeat, CancellationToken cancellationToken)
    {
        if (Interlocked.Exchange(ref _isHandlingHeartbeat, 1) != 0)
            return default;
        try
        {
            return HeartbeatReply.Of(await AppendAsync(from, heartbeat.ToRequest(), cancellationToken).ConfigureAwait(false));
        }
        finally
        {
            Volatile.Write(ref _isHandlingHeartbeat, 0);
        }
    }

    private async ValueTask<AppendReply> AppendAsync(long from, AppendRequest request, CancellationToken cancellationToken)
    {
        if (!_replica.DivergenceCheck.RefusesLeader(from, request.Term) && !_entryLog.ConflictsWithCommitted(
            request.Term, request.PreviousIndex, request.PreviousTerm, request.Entries.Select(static entry => entry.Content)))
            return await _group.OnAppendAsync(from, request, cancellationToken).ConfigureAwait(false);
        _replica.DivergenceCheck.OnDivergence(from, request.Term);
        await AcceptLeaderAsync(from, request.Term, cancellationToken).ConfigureAwait(false);
        throw new IOException("this node has committed entries that its leader does not have; it is fetching the leader's state");
    }

    /// <summary>
    /// Makes DotNext accept the given node as leader without appending any entries, by passing it an empty AppendEntries.
    /// </summary>
    private ValueTask<AppendReply> AcceptLeaderAsync(long from, long term, CancellationToken cancellationToken) =>
        _group.OnAppendAsync(from, new AppendRequest(term, 0, 0, 0, []), cancellationToken);

    /// <summary>
    /// Handles the leader's notice that this node needs a snapshot. The leader repeats the notice until the node has fetched one.
    /// Meanwhile, the node accepts no entries, but treats each notice as a heartbeat.
    /// </summary>
    private async ValueTask<AppendReply> OnSnapshotAsync(long from, SnapshotNotice notice, CancellationToken cancellationToken)
    {
        AppendReply heartbeat = await AcceptLeaderAsync(from, notice.Term, cancellationToken).ConfigureAwait(false);
        if (heartbeat.Result == HeartbeatResult.Rejected)
            return heartbeat;
        if (_entryLog.CommitIndex >= notice.Index)
            return new AppendReply(heartbeat.Term, HeartbeatResult.Replicated, notice.Index);
        _replica.RequestSnapshot(from, notice.Index);
        throw new IOException("a snapshot is being fetched");
    }
}
