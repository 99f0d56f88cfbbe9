using System.Runtime.CompilerServices;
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
/// Reads what one process knows as a voter, a candidate and the holder of a lease, between two steps of the scheduler. It reads private
/// fields, because a node's vote for its own site is no message, and because public getters can change what they return.
/// </summary>
public sealed class WitnessProbe
{
    private static readonly Func<object, object?> GrantOf = FieldReader(typeof(WitnessLease), "_grant");
    private static readonly Func<object, object?> CacheOf = FieldReader(typeof(WitnessLease), "_cachedWitnesses");

    private readonly Machine _machine;
    private readonly Scheduler _scheduler;
    private readonly WitnessNodeVoter _voter;
    private readonly WitnessLease _lease;
    private readonly WitnessLeaseRenewer _renewer;
    private readonly SiteLeadership _leadership;
    private readonly TableCatalogue _catalogue;
    private readonly WriteGate _gate;
    private VoterState? _seenState;
    private object? _seenGrant;
    private WitnessVotePoller? _previousPoll;

    internal WitnessProbe(IServiceProvider parts, Machine machine, Scheduler scheduler)
    {
        (_machine, _scheduler) = (machine, scheduler);
        (_voter, _lease, _renewer) = (parts.Get<WitnessNodeVoter>(), parts.Get<WitnessLease>(), parts.Get<WitnessLeaseRenewer>());
        (_leadership, _catalogue, _gate) = (parts.Get<SiteLeadership>(), parts.Get<TableCatalogue>(), parts.Get<WriteGate>());
    }

    /// <summary>When the voter has read its file, in the true time.</summary>
    public TimeSpan StartedAt => TrueTimeOf(StartOf(_voter));

    /// <summary>The content of the voter's file; null: there is none.</summary>
    public VoterRecord? Record => RecordOf(_voter);

    public bool IsLeaderSite => SiteStateOf(_leadership).IsLeaderSite;

    public bool IsReserving => _gate.Recovery.Phase == RecoveryPhase.ReserveLease;

    /// <summary>The recovery relies on a reservation.</summary>
    public bool HasReserved => _gate.Recovery.Phase is RecoveryPhase.FinalCatchUp or RecoveryPhase.RequestVotes;

    public bool IsCommitting => _gate.Recovery.Phase is RecoveryPhase.CommitEpoch or RecoveryPhase.Announce;

    /// <summary>The epoch in which the write gate is open. Null if it is closed, or if asking would update the node's state.</summary>
    public SiteEpoch? WritableEpoch
    {
        get
        {
            SiteState state = SiteStateOf(_leadership);
            if (!state.IsLeaderSite || state.AppliedEpoch != _catalogue.Epoch)
                return null;
            bool isCached = CacheOf(_lease) is { } cache && Property<CatalogueVersion>(cache, "Version") == _catalogue.Version;
            return isCached && _gate.SiteWideBlockReason is null ? state.AppliedEpoch : null;
        }
    }

    /// <summary>The witnesses that a catalogue names. The set is empty if there are none.</summary>
    public static WitnessSet SetOf(ITableReader catalogue)
    {
        using ITableView view = catalogue.OpenView();
        return ReadSet(null, view).Set;
    }

    /// <summary>Null unless the voter's state has been replaced since the last call.</summary>
    public VoterMemory? TakeVoter()
    {
        if (StateOf(_voter) is not { } state || ReferenceEquals(state, _seenState))
            return null;
        _seenState = state;
        return new VoterMemory(LeaseOf(state) is (not null, _) lease ? lease : default, ReservationOf(state));
    }

    /// <summary>Null unless the lease has been renewed since the last call. Call it after each step.</summary>
    public NodeLease? TakeLease()
    {
        // The step that uses the previous poll can also end it.
        WitnessVotePoller? previous = _previousPoll = PreviousPollOf(_renewer) ?? _previousPoll;
        if (GrantOf(_lease) is not { } grant || ReferenceEquals(grant, _seenGrant))
            return null;
        _seenGrant = grant;
        WitnessVotePoller poll = PollOf(_renewer)!;
        WitnessVotePoller counted = poll.QuorumTimestamps is null && previous?.QuorumTimestamps is not null ? previous : poll;
        long ends = Property<long>(grant, "RequestedAt") + WitnessLease.Duration.Ticks;
        return new NodeLease(Property<SiteEpoch>(grant, "Epoch"), counted.Request.Set, TrueTimeOf(ends));
    }

    private static Func<object, object?> FieldReader(Type type, string name) =>
        type.GetField(name, System.Reflection.BindingFlags.Instance | System.Reflection.BindingFlags.NonPublic)!.GetValue;

    private static T Property<T>(object record, string name) => (T)record.GetType().GetProperty(name)!.GetValue(record)!;

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_startedAt")]
    private static extern ref long StartOf(WitnessNodeVoter voter);

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_persistedRecord")]
    private static extern ref VoterRecord? RecordOf(WitnessNodeVoter voter);

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_state")]
    private static extern ref VoterState? StateOf(WitnessNodeVoter voter);

    [UnsafeAccessor(UnsafeAccessorKind.Method, Name = "get_LeaseHolder")]
    private static extern (Guid?, TimeSpan) LeaseOf(VoterState state);

    [UnsafeAccessor(UnsafeAccessorKind.Method, Name = "get_CandidateReservation")]
    private static extern (Guid?, TimeSpan) ReservationOf(VoterState state);

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_state")]
    private static extern ref SiteState SiteStateOf(SiteLeadership leadership);

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_poll")]
    private static extern ref WitnessVotePoller? PollOf(WitnessLeaseRenewer renewer);

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_previousPoll")]
    private static extern ref WitnessVotePoller? PreviousPollOf(WitnessLeaseRenewer renewer);

    [UnsafeAccessor(UnsafeAccessorKind.StaticMethod, Name = "Read")]
    private static extern (WitnessSet Set, long Revision) ReadSet(WitnessLease? type, ITableView view);

    private TimeSpan TrueTimeOf(long timestamp) => _scheduler.Now - (_machine.GetElapsedTime(timestamp) / _machine.ClockRate);
}
