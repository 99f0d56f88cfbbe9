using Regatta.Raft.Core;
using Progress = Regatta.Raft.Core.Progress;

namespace Regatta.Raft.Loop;

// Timers: heartbeats between nodes, election timeouts, and the check that a leader still has a quorum.
public sealed partial class ConsensusLoop
{
    /// <summary>How many times per heartbeat interval the loop checks its timers while a timeout is pending.</summary>
    private const int Resolution = 4;

    /// <summary>The longest time between two ticks. It matters only on a node without peers, which sends no heartbeats.</summary>
    private static readonly TimeSpan LongestSleep = TimeSpan.FromSeconds(10);

    private static readonly Random Draw = Random.Shared;

    /// <summary>
    /// The groups whose timeouts must be checked on each tick. A group leaves the set once it is stable: this node follows a live leader,
    /// or leads with a quorum. The group is added back when it processes an event, or when any peer's <see cref="Peer.Liveness"/> changes.
    /// </summary>
    private readonly HashSet<LoopGroup> _timed = [];

    private void Tick(long now)
    {
        foreach (Peer peer in _peers)
        {
            peer.Asks |= now > After(peer.AskedAt, _options.HeartbeatInterval);
            foreach (LoopGroup group in peer.TakeStarved(_options.MaxBytesUnderWay))
                Reconnect(group, peer);
            (bool, bool) liveness = (IsHeard(peer, now), IsRecent(peer.Contact, now));
            if (liveness != peer.Liveness)
                _timed.UnionWith(_groups.Values);
            peer.Liveness = liveness;
        }

        bool isOffering = now >= _nextOffer;
        if (isOffering)
            _nextOffer = After(now, _options.ElectionTimeout);
        CheckPaused(isOffering);
        _timed.RemoveWhere(group => !IsRunning(group) || !CheckTimeouts(group, isOffering, now));
    }

    /// <summary>
    /// Sends this node's heartbeats up to half an interval early. Called when the node is already awake to answer a peer's heartbeat. This
    /// aligns the heartbeats of all nodes, so that each node wakes only once per interval.
    /// </summary>
    private void JoinHeartbeat(long now)
    {
        foreach (Peer peer in _peers)
            peer.Asks |= now > After(peer.AskedAt, _options.HeartbeatInterval / 2);
    }

    /// <returns>True if the group's timeouts must be checked again on the next tick.</returns>
    private bool CheckTimeouts(LoopGroup group, bool isOffering, long now)
    {
        if (isOffering && group.Core.OfferSnapshots())
            Activate(group);
        if (group.Core.Role != Role.Leader)
            return !CheckLeader(group, now);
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
    private long NextTick(long now)
    {
        bool isBusy = _timed.Count > 0 || Array.Exists(_peers, static peer => peer.HasStarved);
        long next = After(now, isBusy ? _options.HeartbeatInterval / Resolution : LongestSleep);
        foreach (Peer peer in _peers)
        {
            next = Math.Min(next, After(peer.AskedAt, _options.HeartbeatInterval) + 1);
            if (peer.Liveness.IsHeard)
                next = Math.Min(next, After(peer.HeardAt, PatienceWith(peer)));
        }

        return next;
    }

    private bool IsHeard(Peer peer, long now) => peer.HeardAt > After(now, -PatienceWith(peer));

    private bool IsRecent(long contact, long now) => contact > After(now, -_options.ElectionTimeout);

    private void CheckQuorum(LoopGroup group, long now)
    {
        if (IsRecent(ContactOf(group.View), now))
        {
            group.QuorumLostAt = 0;
        }
        else if (group.QuorumLostAt == 0)
        {
            group.QuorumLostAt = now;
        }
        else if (now >= After(group.QuorumLostAt, _options.ElectionTimeout))
        {
            group.QuorumLostAt = 0;
            group.Core.StepDown();
            Activate(group);
        }
    }

    /// <summary>Checks that the group's leader is alive. If it is not, schedules an election, or starts one that is due.</summary>
    /// <returns>True if this node follows a live leader.</returns>
    private bool CheckLeader(LoopGroup group, long now)
    {
        RaftCore core = group.Core;
        bool isHeard = PeerOf(core.Leader) is { Liveness.IsHeard: true };
        if (isHeard && !core.IsLeaderSilent)
        {
            group.CampaignAt = 0;
            return true;
        }

        if (core.Leader != 0 && !isHeard && !core.IsLeaderSilent)
        {
            core.MissLeader();
            Activate(group);
        }

        if (group.CampaignAt == 0)
        {
            // Schedule an election. The leader's node can be reachable and yet no longer lead this group, for example after a restart. If
            // it is reachable, give it a full election timeout to show that it still leads.
            group.CampaignAt = After(now, isHeard ? _options.ElectionTimeout : Delay(group));
        }
        else if (now >= group.CampaignAt)
        {
            AwaitElection(group, now);
            if (group.Replica.DefersElection)
                return false;
            core.Campaign();
            Activate(group);
        }

        return false;
    }

    private void AwaitElection(LoopGroup group, long now) =>
        group.CampaignAt = After(now, Between(_options.ElectionTimeout, _options.MaxElectionTimeout));

    /// <summary>
    /// How long a follower tolerates silence from its leader. Shorter if the connection is down, because the leader has then probably
    /// exited.
    /// </summary>
    private TimeSpan PatienceWith(Peer leader) => leader.IsConnected ? _options.ElectionTimeout : _options.ElectionTimeout / 4;

    /// <summary>
    /// How long to wait between giving up on a leader and starting an election. The delay is short, because the election timeout has
    /// already passed.
    /// </summary>
    private TimeSpan Delay(LoopGroup group)
    {
        TimeSpan longest = _options.MaxElectionTimeout - _options.ElectionTimeout;
        return group.Replica.IsPreferredLeader ? longest / 10 : Between(longest / 5, longest);
    }

    private static TimeSpan Between(TimeSpan least, TimeSpan most) => least + ((most - least) * Draw.NextDouble());

    private long After(long now, TimeSpan time) => now + (long)(time.TotalSeconds * _time.TimestampFrequency);
}
