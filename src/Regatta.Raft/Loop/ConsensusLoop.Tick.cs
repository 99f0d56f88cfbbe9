namespace Regatta.Raft;

/// <summary>Time-outs: heartbeats between nodes, elections, and leaders without a majority.</summary>
public sealed partial class ConsensusLoop
{
    /// <summary>Ticks in a heartbeat interval.</summary>
    private const int Resolution = 4;

    private static readonly Random Draw = Random.Shared;

    private void Tick(long now)
    {
        _nextTick = After(now, _options.HeartbeatInterval / Resolution);
        foreach (Peer peer in _peers)
        {
            peer.Asks |= !peer.IsAskedSince(After(now, -_options.HeartbeatInterval));
            foreach (LoopGroup group in peer.TakeStarved(_options.MaxBytesUnderWay))
                Reconnect(group, peer);
        }

        bool isOffering = now >= _nextOffer;
        if (isOffering)
            _nextOffer = After(now, _options.ElectionTimeout);
        foreach (LoopGroup group in _groups.Values)
        {
            if (isOffering && group.Core.OfferSnapshots())
                Activate(group);
            if (group.Core.Role == Role.Leader)
                CheckQuorum(group, now);
            else
                CheckLeader(group, now);
        }
    }

    private void CheckQuorum(LoopGroup group, long now)
    {
        if (ContactOf(group.View) > After(now, -_options.ElectionTimeout))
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

    private void CheckLeader(LoopGroup group, long now)
    {
        RaftCore core = group.Core;
        bool isHeard = PeerOf(core.Leader) is { } leader && leader.HeardAt > After(now, -PatienceWith(leader));
        if (isHeard && !core.IsLeaderSilent)
        {
            group.CampaignAt = 0;
            return;
        }

        if (core.Leader != 0 && !isHeard && !core.IsLeaderSilent)
        {
            core.MissLeader();
            Activate(group);
        }

        if (group.CampaignAt == 0)
        {
            // A leader that is alive has only to say that it still leads.
            group.CampaignAt = After(now, isHeard ? _options.ElectionTimeout : Delay(group));
        }
        else if (now >= group.CampaignAt)
        {
            AwaitElection(group, now);
            if (group.Replica.DefersElection)
                return;
            core.Campaign();
            Activate(group);
        }
    }

    private void AwaitElection(LoopGroup group, long now) =>
        group.CampaignAt = After(now, Between(_options.ElectionTimeout, _options.MaxElectionTimeout));

    /// <summary>A process that has ended closes its connections at once.</summary>
    private TimeSpan PatienceWith(Peer leader) => leader.IsConnected ? _options.ElectionTimeout : _options.ElectionTimeout / 4;

    /// <summary>Until the first attempt. The time-out of the former leader has passed already.</summary>
    private TimeSpan Delay(LoopGroup group)
    {
        TimeSpan longest = _options.MaxElectionTimeout - _options.ElectionTimeout;
        return group.Replica.IsPreferredLeader ? longest / 10 : Between(longest / 5, longest);
    }

    private static TimeSpan Between(TimeSpan least, TimeSpan most) => least + ((most - least) * Draw.NextDouble());

    private long After(long now, TimeSpan time) => now + (long)(time.TotalSeconds * _time.TimestampFrequency);
}
