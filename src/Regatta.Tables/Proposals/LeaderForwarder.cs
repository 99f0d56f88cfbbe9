using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Forwards requests from a follower to the group's leader. Waits for a leader for a limited time. A request that may have had an effect is
/// never sent again.
/// </summary>
/// <param name="stopping">Cancelled when this instance of the group stops. The group may then be restarted as a new instance.</param>
internal sealed class LeaderForwarder(long groupId, GroupContext context, Func<long> getLeaderId, LeaderChangeCancellation leadership,
    AppliedProgress progress, CancellationToken stopping)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    /// <summary>
    /// How long to wait for a deposed leader's reply to a forwarded write, counted from the last message received from that node.
    /// </summary>
    private static readonly TimeSpan DeposedLeaderReplyTimeout = TimeSpan.FromSeconds(1);

    private volatile string _lastFailure = "No leader is known.";

    /// <param name="isLeader">
    /// Returns whether this node has become the leader, in which case the caller must propose the write itself.
    /// </param>
    /// <returns>
    /// The write's outcome, or null if this node is the leader. A successful write is already visible on this node, unless the caller's
    /// deadline passed first.
    /// </returns>
    public async ValueTask<ProposalOutcome?> ProposeAsync(TableCommand command, Func<bool> isLeader, CancellationToken cancellationToken)
    {
        ReadOnlyMemory<byte> request = ForwardedCommandEncoding.Encode(command);
        long startedAt = context.Time.GetTimestamp();
        try
        {
            while (!isLeader())
            {
                if (stopping.IsCancellationRequested)
                    return ProposalOutcome.Failed(GroupFailure.Stopped, "The table's group has stopped; nothing was written.");
                if (FindLeader() is { } leader
                    && await TryProposeAsync(leader, request, cancellationToken).ConfigureAwait(false) is { } outcome)
                    return outcome;
                if (context.Time.GetElapsedTime(startedAt) >= context.Options.LeaderWaitTimeout)
                    return ProposalOutcome.Failed(GroupFailure.NoLeader, DescribeNoLeader());
                await Task.Delay(RetryDelay, context.Time, cancellationToken).ConfigureAwait(false);
            }

            return null;
        }
        catch (OperationCanceledException)
        {
            return ProposalOutcome.Failed(
                GroupFailure.Cancelled, "The call was cancelled before the write was proposed; nothing was written.");
        }
    }

    /// <returns>A successful outcome, or null if this node is the leader itself.</returns>
    public async Task<BarrierOutcome?> ReadIndexAsync(Func<bool> isLeader, CancellationToken cancellationToken)
    {
        while (!isLeader())
        {
            if (FindLeader() is { } leader && await TryReadIndexAsync(leader, cancellationToken).ConfigureAwait(false) is { } index)
            {
                await progress.WaitForIndexAsync(index, cancellationToken).ConfigureAwait(false);
                return default(BarrierOutcome);
            }

            await Task.Delay(RetryDelay, context.Time, cancellationToken).ConfigureAwait(false);
        }

        return null;
    }

    public string DescribeNoLeader() =>
        $"The table has no leader that this node can reach (waited {context.Options.LeaderWaitTimeout.TotalSeconds:0.#} s); "
        + $"nothing was written, try again. {_lastFailure}";

    /// <summary>
    /// Returns the leader to forward to. Returns null if there is none, or if it has been silent for half an election timeout.
    /// </summary>
    /// <remarks>
    /// A write sent to an unresponsive leader would end with an unknown outcome, whereas an unsent write can safely go to the next leader.
    /// </remarks>
    private IPeer? FindLeader()
    {
        long id = getLeaderId();
        if (id != 0 && context.Members.GetPeer(id) is { } peer)
        {
            if (peer.TimeSinceLastMessage < context.Options.ElectionTimeout / 2)
                return peer;
            _lastFailure = $"The last known leader, node {id}, does not respond.";
        }
        else
        {
            _lastFailure = id == 0 ? "No leader is known." : "This node was elected and is not ready to lead yet.";
        }

        return null;
    }

    /// <returns>The write's outcome, or null if the write had no effect and can be retried with another leader.</returns>
    private async Task<ProposalOutcome?> TryProposeAsync(IPeer leader, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        // If the leader changes during the call, give the old leader a moment to reply, because cancelling would leave the write's outcome
        // unknown. After a leadership transfer, it promptly replies that the write had no effect, so the write can be retried.
        void StartTimeout() =>
            linked.CancelAfter(DeposedLeaderReplyTimeout > leader.TimeSinceLastMessage
                ? DeposedLeaderReplyTimeout - leader.TimeSinceLastMessage
                : TimeSpan.Zero);
        using CancellationTokenRegistration registration = leadership.GetToken(leader.NodeId).UnsafeRegister(_ => StartTimeout(), null);
        // The callback above misses a leader change that happened before it was registered, so check for one now.
        long leaderId = getLeaderId();
        if (leaderId != 0 && leaderId != leader.NodeId)
            StartTimeout();
        try
        {
            ReadOnlyMemory<byte> reply = await leader.CallAsync(groupId, PeerMethod.Propose, request, linked.Token).ConfigureAwait(false);
            (GroupFailure failure, string? reason, ReadOnlyMemory<byte> body) = PeerMessageCodec.DecodeOutcome(reply);
            if (failure is GroupFailure.NoLeader or GroupFailure.Stopped)
            {
                _lastFailure = $"Node {leader.NodeId}, the expected leader, answered: {reason}";
                return null;
            }

            if (failure != GroupFailure.None)
                return ProposalOutcome.Failed(failure, reason ?? "");
            CommandResult result = CommandResultEncoding.Decode(body);
            await WaitForLocalApplyAsync(result.Revision, cancellationToken).ConfigureAwait(false);
            return ProposalOutcome.Applied(result);
        }
        catch (PeerUnavailableException e) when (!e.WasSent)
        {
            _lastFailure = e.Message;
            return null;
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or InvalidDataException)
        {
            return ProposalOutcome.Failed(
                GroupFailure.Unknown, $"The write was sent to the table's leader, and its outcome is unknown: {e.Message}");
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return ProposalOutcome.Failed(
                GroupFailure.Unknown, "The write was sent to the table's leader, and another node became the leader before it answered.");
        }
        catch (OperationCanceledException)
        {
            return ProposalOutcome.Failed(
                GroupFailure.Unknown,
                "The call was cancelled after the write was sent to the table's leader: it may or may not be applied.");
        }
    }

    // Waits until a forwarded write is visible on this node. The write has already succeeded, so cancellation is not an error.
    private async Task WaitForLocalApplyAsync(long revision, CancellationToken cancellationToken)
    {
        try
        {
            await progress.WaitForRevisionAsync(revision, cancellationToken).ConfigureAwait(false);
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
        }
    }

    private async Task<long?> TryReadIndexAsync(IPeer leader, CancellationToken cancellationToken)
    {
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(
            cancellationToken, leadership.GetToken(leader.NodeId));
        try
        {
            ReadOnlyMemory<byte> reply = await leader.CallAsync(groupId, PeerMethod.ReadIndex, default, linked.Token).ConfigureAwait(false);
            (GroupFailure failure, _, ReadOnlyMemory<byte> body) = PeerMessageCodec.DecodeOutcome(reply);
            return failure == GroupFailure.None ? PeerMessageCodec.DecodePair(body).First : null;
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or InvalidDataException
            or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            return null;
        }
    }
}
