using Regatta.Raft.Core;
using Progress = Regatta.Raft.Core.Progress;

namespace Regatta.Raft.Loop;

// Timers: heartbeats between nodes, election timeouts, and the check that a leader still has a quorum.
public sealed partial class ConsensusLoop
{
    private const int TicksPerHeartbeat = 4;

    /// <summary>Matters only on a node without peers, which sends no heartbeats.</summary>
    private static readonly TimeSpan MaxTickInterval = TimeSpan.FromSeconds(10);

    private static readonly Random Jitter = Random.Shared;

    /// <summary>
    /// The groups whose timeouts must be checked on each tick. A group leaves the set once it is stable: this node follows a live leader,
    /// or leads with a quorum. The group is added back when it processes an event, or when any peer's <see cref="Peer.Liveness"/> changes.
    /// </summary>
    private readonly HashSet<LoopGroup> _groupsNeedingTimeoutCheck = [];

    private void Tick(long now)
    {
        foreach (Peer peer in _peers)
        {
            peer.ShouldRequestAck |= now > AddTime(peer.AckRequestedAt, _options.HeartbeatInterval);
            (bool, bool) liveness = (IsAlive(peer, now), IsWithinElectionTimeout(peer.LastAckedFrameSentAt, now));
            if (liveness != peer.Liveness)
                _groupsNeedingTimeoutCheck.UnionWith(_groups.Values);
            peer.Liveness = liveness;
        }

        bool offerSnapshots = now >= _nextSnapshotOfferAt;
        if (offerSnapshots)
            _nextSnapshotOfferAt = AddTime(now, _options.ElectionTimeout);
        ResumePausedGroups(offerSnapshots);
        _groupsNeedingTimeoutCheck.RemoveWhere(group => !IsRunning(group) || !CheckTimeouts(group, offerSnapshots, now));
    }

    /// <summary>
    /// Sends this node's heartbeats up to half an interval early. Called when the node is already awake to answer a peer's heartbeat. This
    /// aligns the heartbeats of all nodes, so that each node wakes only once per interval.
    /// </summary>
    private void AlignHeartbeats(long now)
    {
        foreach (Peer peer in _peers)
            peer.ShouldRequestAck |= now > AddTime(peer.AckRequestedAt, _options.HeartbeatInterval / 2);
    }

    /// <returns>True if the group's timeouts must be checked again on the next tick.</returns>
    private bool CheckTimeouts(LoopGroup group, bool offerSnapshots, long now)
    {
        if (offerSnapshots && group.Core.OfferSnapshots())
            MarkHasOutput(group);
        if (group.Core.Role != Role.Leader)
            return !CheckLeaderLiveness(group, now);
        CheckQuorum(group, now);
        foreach (ref readonly Progress progress in group.Core.Progress)
        {
            if (progress.State == ProgressState.Snapshot)
                return true;
        }

        return group.QuorumLostAt != 0;
    }

    /// <summary>
    /// Returns the time of the next tick: soon if a group has a timeout pending, otherwise when the next heartbeat is due or a silent peer
    /// times out.
    /// </summary>
    private long GetNextTickAt(long now)
    {
        bool isBusy = _groupsNeedingTimeoutCheck.Count > 0;
        long next = AddTime(now, isBusy ? _options.HeartbeatInterval / TicksPerHeartbeat : MaxTickInterval);
        foreach (Peer peer in _peers)
        {
            next = Math.Min(next, AddTime(peer.AckRequestedAt, _options.HeartbeatInterval) + 1);
            if (peer.Liveness.IsAlive)
                next = Math.Min(next, AddTime(peer.LastReceivedAt, GetLeaderTimeout(peer)));
        }

        return next;
    }

    private bool IsAlive(Peer peer, long now) => peer.LastReceivedAt > AddTime(now, -GetLeaderTimeout(peer));

    private bool IsWithinElectionTimeout(long contact, long now) => contact > AddTime(now, -_options.ElectionTimeout);

    private void CheckQuorum(LoopGroup group, long now)
    {
        if (IsWithinElectionTimeout(GetQuorumContactAt(group.View), now))
        {
            group.QuorumLostAt = 0;
        }
        else if (group.QuorumLostAt == 0)
        {
            group.QuorumLostAt = now;
        }
        else if (now >= AddTime(group.QuorumLostAt, _options.ElectionTimeout))
        {
            group.QuorumLostAt = 0;
            group.Core.StepDown();
            MarkHasOutput(group);
        }
    }

    /// <summary>Checks that the group's leader is alive. If it is not, schedules an election, or starts one that is due.</summary>
    /// <returns>True if this node follows a live leader.</returns>
    private bool CheckLeaderLiveness(LoopGroup group, long now)
    {
        RaftCore core = group.Core;
        bool isLeaderAlive = FindPeer(core.LeaderId) is { Liveness.IsAlive: true };
        if (isLeaderAlive && !core.IsLeaderSilent)
        {
            group.CampaignAt = 0;
            return true;
        }

        if (core.LeaderId != 0 && !isLeaderAlive && !core.IsLeaderSilent)
        {
            core.MarkLeaderSilent();
            MarkHasOutput(group);
        }

        if (group.CampaignAt == 0)
        {
            // Schedule an election. The leader's node can be reachable and yet no longer lead this group, for example after a restart. If
            // it is reachable, give it a full election timeout to show that it still leads.
            group.CampaignAt = AddTime(now, isLeaderAlive ? _options.ElectionTimeout : GetCampaignDelay(group));
        }
        else if (now >= group.CampaignAt)
        {
            ResetElectionTimer(group, now);
            if (group.Replica.ShouldDeferElection)
                return false;
            core.Campaign();
            MarkHasOutput(group);
        }

        return false;
    }

    private void ResetElectionTimer(LoopGroup group, long now) =>
        group.CampaignAt = AddTime(now, RandomBetween(_options.ElectionTimeout, _options.MaxElectionTimeout));

    /// <summary>
    /// How long a follower tolerates silence from its leader. Shorter if the connection is down, because the leader has then probably
    /// exited.
    /// </summary>
    private TimeSpan GetLeaderTimeout(Peer leader) => leader.IsConnected ? _options.ElectionTimeout : _options.ElectionTimeout / 4;

    /// <summary>
    /// How long to wait between giving up on a leader and starting an election. The delay is short, because the election timeout has
    /// already passed.
    /// </summary>
    private TimeSpan GetCampaignDelay(LoopGroup group)
    {
        TimeSpan maxDelay = _options.MaxElectionTimeout - _options.ElectionTimeout;
        return group.Replica.IsPreferredLeader ? maxDelay / 10 : RandomBetween(maxDelay / 5, maxDelay);
    }

    private static TimeSpan RandomBetween(TimeSpan min, TimeSpan max) => min + ((max - min) * Jitter.NextDouble());

    private long AddTime(long timestamp, TimeSpan duration) => timestamp + (long)(duration.TotalSeconds * _time.TimestampFrequency);
}
