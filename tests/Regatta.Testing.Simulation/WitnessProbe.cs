using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>What a voter has in memory: the lease that it has granted since its start, and the reservation that it has noted.</summary>
public sealed record VoterMemory((Guid? Site, TimeSpan Until) Lease, (Guid? Site, TimeSpan Until) Reservation);

/// <param name="Set">That of the request whose grants it rests on.</param>
/// <param name="Ends">In the true time.</param>
public sealed record NodeLease(SiteEpoch Epoch, WitnessSet Set, TimeSpan Ends);

/// <summary>
/// Reads what one process knows as a voter, a candidate and the holder of a lease, between two steps of the scheduler. It uses only
/// getters that change nothing.
/// </summary>
public sealed class WitnessProbe
{
    private readonly Machine _machine;
    private readonly Scheduler _scheduler;
    private readonly WitnessNodeVoter _voter;
    private readonly WitnessLease _lease;
    private readonly WitnessLeaseRenewer _renewer;
    private readonly SiteLeadership _leadership;
    private readonly TableCatalogue _catalogue;
    private readonly WriteGate _gate;
    private VoterState? _seenState;
    private WitnessLease.LeaseGrant? _seenGrant;
    private WitnessVotePoller? _previousPoll;

    internal WitnessProbe(IServiceProvider parts, Machine machine, Scheduler scheduler)
    {
        (_machine, _scheduler) = (machine, scheduler);
        (_voter, _lease, _renewer) = (parts.Get<WitnessNodeVoter>(), parts.Get<WitnessLease>(), parts.Get<WitnessLeaseRenewer>());
        (_leadership, _catalogue, _gate) = (parts.Get<SiteLeadership>(), parts.Get<TableCatalogue>(), parts.Get<WriteGate>());
    }

    /// <summary>When the voter has read its file, in the true time.</summary>
    public TimeSpan StartedAt => TrueTimeOf(_voter.Snapshot.StartedAt);

    /// <summary>The content of the voter's file; null: there is none.</summary>
    public VoterRecord? Record => _voter.Snapshot.Record;

    public bool IsLeaderSite => _leadership.LastKnown.IsLeaderSite;

    public bool IsReserving => _gate.Recovery.Phase == RecoveryPhase.ReserveLease;

    /// <summary>The recovery relies on a reservation.</summary>
    public bool HasReserved => _gate.Recovery.Phase is RecoveryPhase.FinalCatchUp or RecoveryPhase.RequestVotes;

    public bool IsCommitting => _gate.Recovery.Phase is RecoveryPhase.CommitEpoch or RecoveryPhase.Announce;

    /// <summary>The epoch in which the write gate is open. Null if it is closed, or if asking would update the node's state.</summary>
    public SiteEpoch? WritableEpoch
    {
        get
        {
            SiteState state = _leadership.LastKnown;
            if (!state.IsLeaderSite || state.AppliedEpoch != _catalogue.Epoch)
                return null;
            return _lease.IsCacheCurrent && _gate.SiteWideBlockReason is null ? state.AppliedEpoch : null;
        }
    }

    /// <summary>The witnesses that a catalogue names. The set is empty if there are none.</summary>
    public static WitnessSet SetOf(ITableReader catalogue)
    {
        using ITableView view = catalogue.OpenView();
        return WitnessLease.Read(view).Set;
    }

    /// <summary>Null unless the voter's state has been replaced since the last call.</summary>
    public VoterMemory? TakeVoter()
    {
        if (_voter.Snapshot.State is not { } state || ReferenceEquals(state, _seenState))
            return null;
        _seenState = state;
        return new VoterMemory(state.LeaseHolder is (not null, _) lease ? lease : default, state.CandidateReservation);
    }

    /// <summary>Null unless the lease has been renewed since the last call. Call it after each step.</summary>
    public NodeLease? TakeLease()
    {
        // The step that uses the previous poll can also end it.
        WitnessVotePoller? previous = _previousPoll = _renewer.Polls.Previous ?? _previousPoll;
        if (_lease.Grant is not { } grant || ReferenceEquals(grant, _seenGrant))
            return null;
        _seenGrant = grant;
        WitnessVotePoller poll = _renewer.Polls.Latest!;
        WitnessVotePoller counted = poll.QuorumTimestamps is null && previous?.QuorumTimestamps is not null ? previous : poll;
        long ends = grant.RequestedAt + WitnessLease.Duration.Ticks;
        return new NodeLease(grant.Epoch, counted.Request.Set, TrueTimeOf(ends));
    }

    private TimeSpan TrueTimeOf(long timestamp) => _scheduler.Now - (_machine.GetElapsedTime(timestamp) / _machine.ClockRate);
}
