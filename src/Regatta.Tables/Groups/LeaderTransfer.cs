using Regatta.RaftLog.Engines;
using Regatta.Tables.Apply;
using Regatta.Tables.Proposals;
using Regatta.Transport;

namespace Regatta.Tables.Groups;

/// <summary>
/// The leader stops proposing, waits for its pending entries, and asks the target node to start an election at once. Queued writes then go
/// to the new leader.
/// </summary>
/// <remarks>
/// The other nodes vote in this election even though their leader is alive. If the target's log is incomplete, it gets no votes and the
/// term does not change. See the Raft dissertation, section 3.10.
/// </remarks>
internal sealed class LeaderTransfer(GroupContext context, IConsensus consensus, long groupId, ProposalBatcher batcher, Applier applier)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    private int _isRunning;

    /// <summary>Makes the given node the leader, and returns once this node sees it as leader. Can be called on any node.</summary>
    /// <returns>Null if the target node is now the leader; otherwise the reason for the failure.</returns>
    public async ValueTask<string?> MoveAsync(long nodeId, CancellationToken cancellationToken)
    {
        if (!context.Members.Ids.Contains(nodeId))
            return $"Node {nodeId} does not belong to this site.";
        long startedAt = context.Time.GetTimestamp();
        string error = "The table has no leader that this node can reach.";
        while (consensus.LeaderNodeId != nodeId)
        {
            if (consensus.IsLeader)
                error = await TransferLeadershipAsync(nodeId, cancellationToken).ConfigureAwait(false) ?? error;
            else if (FindLeaderPeer() is { } peer)
                error = await RequestTransferAsync(peer, nodeId, cancellationToken).ConfigureAwait(false) ?? error;
            if (consensus.LeaderNodeId == nodeId)
                break;
            if (context.Time.GetElapsedTime(startedAt) >= context.Options.LeaderWaitTimeout)
                return error;
            await Task.Delay(RetryDelay, context.Time, cancellationToken).ConfigureAwait(false);
        }

        return null;
    }

    private IPeer? FindLeaderPeer()
    {
        long leader = consensus.LeaderNodeId;
        return leader == 0 ? null : context.Members.GetPeer(leader);
    }

    /// <returns>
    /// Null if the target node is now the leader; otherwise the reason for the failure. After a failure, this node may still be the leader,
    /// or the group may have none.
    /// </returns>
    public async Task<string?> TransferLeadershipAsync(long nodeId, CancellationToken cancellationToken)
    {
        if (!consensus.IsLeader)
            return "This node is not the table's leader.";
        if (context.Members.GetPeer(nodeId) is not { } peer)
            return null;
        if (!peer.IsConnected)
            return $"Node {nodeId} is not reachable.";
        if (Interlocked.Exchange(ref _isRunning, 1) != 0)
            return "A leadership transfer is already in progress.";
        try
        {
            batcher.Pause();
            // Pending entries finish only when they are applied, so do not wait for them if the table's files hang.
            TimeSpan timeout = context.Options.TransferCampaignTimeout;
            if (applier.CurrentBatchDuration < timeout)
                await batcher.DrainAsync().WaitAsync(timeout, context.Time, cancellationToken).ConfigureAwait(false);
            return await consensus.TransferLeadershipAsync(peer, cancellationToken).ConfigureAwait(false);
        }
        catch (Exception e) when (e is TimeoutException or PeerUnavailableException or PeerCallException or InvalidDataException)
        {
            return $"Node {nodeId} could not become the leader: {e.Message}";
        }
        finally
        {
            batcher.Resume();
            Volatile.Write(ref _isRunning, 0);
        }
    }

    private async Task<string?> RequestTransferAsync(IPeer leader, long nodeId, CancellationToken cancellationToken)
    {
        try
        {
            ReadOnlyMemory<byte> reply = await leader
                .CallAsync(groupId, PeerMethod.Transfer, PeerMessageCodec.EncodeNumbers(nodeId), cancellationToken)
                .WaitAsync(context.Options.LeaderWaitTimeout, context.Time, cancellationToken).ConfigureAwait(false);
            return PeerMessageCodec.DecodeOutcome(reply).Reason;
        }
        catch (Exception e) when (e is TimeoutException or PeerUnavailableException or PeerCallException or InvalidDataException)
        {
            return e.Message;
        }
    }
}
