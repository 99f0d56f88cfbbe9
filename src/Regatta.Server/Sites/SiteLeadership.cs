using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites;

/// <summary>
/// Holds this node's <see cref="SiteState"/>, the state machine that decides the site's role. Other classes read the current state, wait
/// for a change, or report an event. Thread-safe. Between changes, a read takes no lock and allocates nothing.
/// </summary>
internal sealed partial class SiteLeadership
{
    private readonly Lock _gate = new();
    private readonly TableCatalogue _catalogue;
    private readonly AnnouncementStore _announcements;
    private readonly SiteLease _lease;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;
    private volatile SiteState _state;
    private long _epochBegan;

    public SiteLeadership(
        SiteState initial, TableCatalogue catalogue, AnnouncementStore announcements, SiteLease lease, TimeProvider time,
        ILogger<SiteLeadership> logger)
    {
        (_state, _catalogue, _announcements, _lease, _time, _logger) = (initial, catalogue, announcements, lease, time, logger);
        Step(new SiteEvent.Restart(catalogue.Epoch));
        if (announcements.Stored is { } stored)
            Step(AnnouncementStore.EventOf(stored));
    }

    /// <summary>
    /// The current state. The getter first applies any new epoch from the catalogue, so a write is never admitted under an outdated role.
    /// Idle nodes stay up to date too, because the table reconciler reads this property.
    /// </summary>
    public SiteState Current => _state is var state && state.Own == _catalogue.Epoch ? state : CatchUp();

    /// <summary>
    /// Raised when the site's role, an epoch or the leader site's addresses change. Also raised when the witnesses grant a lease, and when
    /// the startup check for a newer leader site has a new result.
    /// </summary>
    public Signal Changed { get; } = new();

    /// <summary>Raised when an upstream was chosen or abandoned.</summary>
    public Signal UpstreamChanged { get; } = new();

    /// <summary>
    /// Raised after a failed call or a route change, to trigger a check of whether the leader site is directly reachable.
    /// </summary>
    public Signal ReachDoubted { get; } = new();

    public Guid Site => _state.Site;

    /// <summary>The time since this node applied the latest promotion, or null if it has applied none.</summary>
    public TimeSpan? SincePromotion => Volatile.Read(ref _epochBegan) is not 0 and var began ? _time.GetElapsedTime(began) : null;

    public SiteRole Role => Current.Role;

    public bool Leads => Current.Leads;

    /// <inheritdoc cref="SiteState.Latest"/>
    public SiteEpoch Latest => Current.Latest;

    public Upstream Upstream => _state.Upstream;

    /// <summary>
    /// The error to return while this leader site has suspended writes, otherwise null. Writes are suspended while a newly started node
    /// checks whether another site was promoted, and while the site lacks a lease from its witnesses.
    /// </summary>
    public ServerError? Held => Current is { Leads: true } state && (state.Doubt ?? (_lease.Covers(state.Own) ? null : Unleased)) is { } why
        ? ServerError.NotLeaderSite with { Message = $"the leader site is {why}; {Failures.NothingHappened}" }
        : null;

    private string Unleased => _lease.HasMissedWitnesses
        ? $"holding writes, because {SiteLease.Missed}"
        : "waiting for a majority of its witnesses (see `regatta status`)";

    /// <inheritdoc cref="SiteState.Accepts"/>
    public bool Accepts(ServedTable table) =>
        Current is var state && state.Accepts(ProgressOf(table)) && _lease.Covers(state.Own) && !LacksBreak(table);

    /// <summary>Whether the table refuses writes, because it has not had the history break that the latest recovery requires.</summary>
    public bool LacksBreak(ServedTable table) => table.Group.Reader.Break.Revision < _catalogue.BreakFloor(table.Incarnation);

    /// <inheritdoc cref="SiteState.HasBegun"/>
    public bool HasBegun(ServedTable table) => Current.HasBegun(ProgressOf(table));

    /// <summary>
    /// Whether the table is fully fetched and has entered the catalogue's epoch. If not, the caller can wait on <paramref name="next"/> for
    /// the table to change.
    /// </summary>
    public bool HasBegun(ServedTable table, NextChange next) => HasBegun(table) || HasBegun(table.WatchedBy(next));

    /// <inheritdoc cref="SiteState.MustBegin"/>
    public bool MustBegin(ServedTable table) => Current.MustBegin(ProgressOf(table) with { IsErased = table.Group.Reader.IsErased });

    /// <inheritdoc cref="SiteState.IsNew"/>
    public bool IsNew(ServedTable table) => Current.IsNew(ProgressOf(table));

    /// <summary>
    /// Whether the table is in the latest known epoch (<see cref="Latest"/>). Until it is, it might contain writes that the new leader site
    /// lacks.
    /// </summary>
    public bool IsCurrent(ServedTable table) => table.Group.Reader.Epoch == Latest;

    /// <summary>
    /// Whether the table with the given incarnation number was created in the epoch that this site leads. If this site has just handed the
    /// leadership over, checks the epoch that it led until then.
    /// </summary>
    public bool HasCreated(long number) => Current switch
    {
        { Role: SiteRole.Leader, Own: var own } => CatalogueKeys.EpochOf(number) == own.Number,
        { Role: SiteRole.HandedOver, Own: var own } => CatalogueKeys.EpochOf(number) == own.Number - 1,
        _ => false,
    };

    /// <summary>Returns the table if this site accepts writes to it.</summary>
    /// <exception cref="ServerException">This site does not accept writes to the table (<see cref="ErrorKind.NotLeaderSite"/>).</exception>
    public ServedTable Writable(ServedTable table) =>
        Accepts(table) ? table : throw (Held ?? AwaitedBreak(table) ?? ServerError.NotLeaderSite).ToException();

    /// <summary>Throws if this leader site has suspended writes. Call this before changing the catalogue for a client.</summary>
    /// <exception cref="ServerException">See <see cref="Held"/>.</exception>
    public void ThrowIfHeld()
    {
        if (Held is { } held)
            throw held.ToException();
    }

    /// <summary>
    /// Awaits a client's write, then checks that this site still holds its lease from the witnesses. If the lease has expired and is not
    /// renewed in time, the outcome is unknown, because another site might have been promoted without the write.
    /// </summary>
    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    public async ValueTask<ProposalOutcome> ConfirmAsync(ValueTask<ProposalOutcome> proposal, CallDeadline deadline)
    {
        ProposalOutcome outcome = await proposal;
        return outcome.Result is null or NotLeadingResult || await HoldsLeaseAsync(deadline)
            ? outcome
            : new ProposalOutcome(Result: null, GroupFailure.Unknown, "the leader site has lost its lease (its witnesses' permission to "
                + "accept writes)");
    }

    /// <summary>
    /// Advances a table from revision 0 to 1, because etcd treats revision 0 as "not set". Does nothing unless this site accepts writes to
    /// the table. If several nodes do this at once, the revision still advances only once.
    /// </summary>
    public async ValueTask TakeFirstRevisionAsync(ServedTable table, CallDeadline deadline)
    {
        if (table.Group.Reader.Revision > 0 || !Accepts(table))
            return;
        ProposalOutcome outcome = await table.Group.ProposeAsync(
            new ReplicatedBatch(table.Incarnation, 0, [new DummyCommand()]), deadline.Token);
        if (outcome.Result is null)
            throw Failures.Proposal(outcome, deadline);
    }

    /// <summary>Applies an event to the site's state machine.</summary>
    public void Report(SiteEvent happened)
    {
        lock (_gate)
        {
            CatchUp();
            Step(happened);
        }
    }

    private static TableProgress ProgressOf(ServedTable table) =>
        new(table.Group.Reader.Epoch, table.HasArrived, CatalogueKeys.EpochOf(table.Incarnation.Number));

    private ServerError? AwaitedBreak(ServedTable table) => Leads && LacksBreak(table)
        ? ServerError.NotLeaderSite with
        {
            Message = $"table '{table.Name}' is waiting for its history break (see `regatta status`); {Failures.NothingHappened}",
        }
        : null;

    private async ValueTask<bool> HoldsLeaseAsync(CallDeadline deadline)
    {
        try
        {
            if (_lease.IsValid)
                return true;
            await Changed.UntilAsync(() => _lease.IsValid || !Leads, _time, deadline.Token);
            return _lease.IsValid && Leads;
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
            // The client's write is already committed, so do not rethrow: the client would be told that nothing was written.
            return e is TableClosedException && _lease.WasValid;
        }
    }

    private SiteState CatchUp()
    {
        lock (_gate)
        {
            if (_catalogue.Epoch is var applied && applied != _state.Own)
                Step(_state.EventOf(applied));
            return _state;
        }
    }

    private void Step(SiteEvent happened)
    {
        (SiteState next, SiteEffects effects) = _state.Step(happened);
        if (next.Own != _state.Own)
            Volatile.Write(ref _epochBegan, _time.GetTimestamp());
        if (next.Own != _state.Own && next.Leads)
            _announcements.KeepPromotion(next.Own.Number);
        _state = next;
        if (effects.HasFlag(SiteEffects.Log))
        {
            LogLevel level = happened is SiteEvent.Hear ? LogLevel.Warning : LogLevel.Information;
            (string action, SiteEpoch epoch) = (happened.GetType().Name, happened is SiteEvent.Hear ? next.Latest : next.Own);
            LogRoleChanged(level, action, next.Role, epoch.Number, epoch.Site, epoch.By);
        }

        if (effects.HasFlag(SiteEffects.Wake))
            Changed.Raise();
        if (effects.HasFlag(SiteEffects.Reconnect))
            UpstreamChanged.Raise();
        if (effects.HasFlag(SiteEffects.CheckReach))
            ReachDoubted.Raise();
    }

    [LoggerMessage(
        EventName = "RoleChanged", Message = "Site role is {Role} after {Action} with epoch {Epoch} of site {Site:N}, begun by {By:N}")]
    private partial void LogRoleChanged(LogLevel level, string action, SiteRole role, long epoch, Guid site, Guid by);
}
