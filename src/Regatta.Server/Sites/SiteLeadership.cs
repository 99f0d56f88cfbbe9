using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;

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
    private readonly TimeProvider _time;
    private readonly ILogger _logger;
    private volatile SiteState _state;
    private long _epochBegan;

    public SiteLeadership(
        SiteState initial, TableCatalogue catalogue, AnnouncementStore announcements, TimeProvider time, ILogger<SiteLeadership> logger)
    {
        (_state, _catalogue, _announcements, _time, _logger) = (initial, catalogue, announcements, time, logger);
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
    /// the startup check ends.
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

    /// <inheritdoc cref="SiteState.HasBegun"/>
    public bool HasBegun(ServedTable table) => Current.HasBegun(ProgressOf(table));

    /// <summary>
    /// Whether the table is fully fetched and has entered the catalogue's epoch. If not, the caller can wait on <paramref name="next"/> for
    /// the table to change.
    /// </summary>
    public bool HasBegun(ServedTable table, NextChange next) => HasBegun(table) || HasBegun(table.WatchedBy(next));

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

    /// <summary>Applies an event to the site's state machine.</summary>
    public void Report(SiteEvent happened)
    {
        lock (_gate)
        {
            CatchUp();
            Step(happened);
        }
    }

    public static TableProgress ProgressOf(ServedTable table) =>
        new(table.Group.Reader.Epoch, table.HasArrived, CatalogueKeys.EpochOf(table.Incarnation.Number));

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
            LogLevel level = happened is SiteEvent.EpochAnnounced ? LogLevel.Warning : LogLevel.Information;
            (string action, SiteEpoch epoch) =
                (happened.GetType().Name, happened is SiteEvent.EpochAnnounced ? next.Latest : next.Own);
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
