using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Sends and receives heartbeats in batches. One request to each node covers all idle groups that this node leads. A batched heartbeat has
/// the same effect as an empty AppendEntries, but costs a tenth as much. Thread-safe, but calls to <c>Send</c> must not overlap.
/// </summary>
internal sealed class HeartbeatBatcher
{
    private readonly PeerSender[] _senders;
    private readonly Func<IEnumerable<DotNextConsensus>> _getGroups;
    private readonly TimeProvider _time;

    public HeartbeatBatcher(SiteMembers members, Func<IEnumerable<DotNextConsensus>> getGroups, TimeSpan timeout, TimeProvider time)
    {
        (_getGroups, _time) = (getGroups, time);
        _senders = members.IsSingleNode ? [] : [.. members.Peers.Select(peer => new PeerSender(peer, timeout, time))];
    }

    /// <summary>Does not wait for the replies.</summary>
    public void Send()
    {
        long now = _time.GetTimestamp();
        DotNextConsensus[] ledGroups = [.. _getGroups().Where(group => group.Tick(now))];
        foreach (PeerSender sender in _senders)
            sender.Send(ledGroups, now);
    }

    /// <param name="findGroup">Returns the group with the given id, or null if it is not running on this node.</param>
    /// <param name="timeout">
    /// How long to wait for the groups to answer. If a group takes longer, an empty reply is sent on its behalf, so that it does not delay
    /// the others.
    /// </param>
    /// <exception cref="InvalidDataException">The message is malformed. No heartbeat was processed.</exception>
    public static async ValueTask<ReadOnlyMemory<byte>> ReceiveAsync(
        long from, ReadOnlyMemory<byte> message, Func<long, DotNextConsensus?> findGroup, TimeSpan timeout, TimeProvider time,
        CancellationToken token)
    {
        Heartbeat[] heartbeats = Heartbeat.Decode(message);
        HeartbeatReply[] replies = new HeartbeatReply[heartbeats.Length];
        Task[] tasks =
            [.. heartbeats.Select((heartbeat, i) => HandleAsync(from, heartbeat, findGroup(heartbeat.Group), replies, i, token))];
        Task all = Task.WhenAll(tasks);
        if (!all.IsCompleted)
            await all.WaitAsync(timeout, time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return HeartbeatReply.Encode(tasks.Select((task, i) => task.IsCompleted ? replies[i] : default));
    }

    private static async Task HandleAsync(
        long from, Heartbeat heartbeat, DotNextConsensus? group, HeartbeatReply[] replies, int index, CancellationToken token)
    {
        try
        {
            if (group is not null)
                replies[index] = await group.OnHeartbeatAsync(from, heartbeat, token).ConfigureAwait(false);
        }
        catch (Exception)
        {
            // This group is stopping or broken. Leave its reply empty instead of failing the whole batch.
        }
    }

    private sealed class PeerSender(IPeer peer, TimeSpan timeout, TimeProvider time)
    {
        /// <summary>Keeps heartbeat batches from piling up if the node hangs.</summary>
        private const int MaxInFlight = 3;

        private int _inFlightCount;

        public void Send(DotNextConsensus[] ledGroups, long now)
        {
            if (!peer.IsConnected || Volatile.Read(ref _inFlightCount) >= MaxInFlight)
                return;
            List<(DotNextConsensus Group, Heartbeat Heartbeat)> heartbeats = [];
            foreach (DotNextConsensus group in ledGroups)
            {
                if (group.CreateHeartbeat(peer.NodeId, now) is { } heartbeat)
                    heartbeats.Add((group, heartbeat));
            }

            if (heartbeats.Count > 0)
                _ = DeliverAsync(heartbeats, now);
        }

        private async Task DeliverAsync(List<(DotNextConsensus Group, Heartbeat Heartbeat)> heartbeats, long sentAt)
        {
            Interlocked.Increment(ref _inFlightCount);
            using CancellationTokenSource deadline = new(timeout, time);
            try
            {
                ReadOnlyMemory<byte> response = await peer
                    .CallAsync(0, PeerMethod.Heartbeats, Heartbeat.Encode(heartbeats.Select(static pair => pair.Heartbeat)), deadline.Token)
                    .ConfigureAwait(false);
                HeartbeatReply[] replies = HeartbeatReply.Decode(response, heartbeats.Count);
                for (int i = 0; i < replies.Length; i++)
                    heartbeats[i].Group.OnHeartbeatReply(peer.NodeId, heartbeats[i].Heartbeat, replies[i], sentAt);
            }
            catch (Exception e)
                when (e is PeerUnavailableException or PeerCallException or OperationCanceledException or InvalidDataException)
            {
                // Ignore the failure here; each group detects an unreachable node with its next AppendEntries broadcast.
            }
            finally
            {
                Interlocked.Decrement(ref _inFlightCount);
            }
        }
    }
}
