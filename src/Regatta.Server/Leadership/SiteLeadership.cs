using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>
/// Holds this node's <see cref="SiteState"/>, the state machine that decides the site's role. Other classes read the current state, wait
/// for a change, or report an event. Thread-safe. Between changes, a read takes no lock and allocates nothing.
/// </summary>
internal sealed partial class SiteLeadership
{
    private readonly Lock _gate = new();
    private readonly TableCatalogue _catalogue;
    private readonly EpochAnnouncementStore _announcements;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;
    private volatile SiteState _state;
    private long _epochStartedAt;

    public SiteLeadership(
        SiteState initial, TableCatalogue catalogue, EpochAnnouncementStore announcements, TimeProvider time,
        ILogger<SiteLeadership> logger)
    {
        (_state, _catalogue, _announcements, _time, _logger) = (initial, catalogue, announcements, time, logger);
        Step(new SiteEvent.Restart(catalogue.Epoch));
        announcements.SavePromotion(_state.IsLeaderSite ? _state.AppliedEpoch.Number : 0);
        if (announcements.StoredAnnouncement is { } stored)
            Step(EpochAnnouncementStore.ToEvent(stored));
    }

    /// <summary>
    /// The current state. The getter first applies any new epoch from the catalogue, so a write is never admitted under an outdated role.
    /// Idle nodes stay up to date too, because the table reconciler reads this property.
    /// </summary>
    public SiteState Current
    {
        get
        {
            SiteState state = _state;
            return state.AppliedEpoch == _catalogue.Epoch ? state : SyncWithCatalogue();
        }
    }

    /// <summary>
    /// Raised when the site's role, an epoch or the leader site's addresses change. Also raised when the witnesses grant a lease, and when
    /// the startup check ends.
    /// </summary>
    public WakeAllSignal Changed { get; } = new();

    public WakeAllSignal UpstreamChanged { get; } = new();

    /// <summary>
    /// Raised after a failed call or a route change, to trigger a check of whether the leader site is directly reachable.
    /// </summary>
    public WakeAllSignal DirectRouteCheckRequested { get; } = new();

    /// <summary>Like <see cref="Current"/>, but reading it changes nothing. It can lag behind the epoch of the catalogue.</summary>
    public SiteState LastKnown => _state;

    public Guid SiteId => _state.SiteId;

    /// <summary>The time since this node applied the latest promotion, or null if it has applied none.</summary>
    public TimeSpan? TimeSincePromotion =>
        Volatile.Read(ref _epochStartedAt) is not 0 and var startedAt ? _time.GetElapsedTime(startedAt) : null;

    public SiteRole Role => Current.Role;

    public bool IsLeaderSite => Current.IsLeaderSite;

    /// <inheritdoc cref="SiteState.LatestEpoch"/>
    public SiteEpoch LatestEpoch => Current.LatestEpoch;

    public UpstreamChoice Upstream => _state.UpstreamChoice;

    /// <inheritdoc cref="SiteState.HasEnteredEpoch"/>
    public bool HasEnteredEpoch(ServedTable table) => Current.HasEnteredEpoch(EpochStateOf(table));

    /// <summary>
    /// Whether the table is fully fetched and has entered the catalogue's epoch. If not, the caller can wait on <paramref name="next"/> for
    /// the table to change.
    /// </summary>
    public bool HasEnteredEpoch(ServedTable table, ChangeWaiter next) =>
        HasEnteredEpoch(table) || HasEnteredEpoch(table.SubscribeToInitialSync(next));

    /// <inheritdoc cref="SiteState.IsNewInEpoch"/>
    public bool IsNewInEpoch(ServedTable table) => Current.IsNewInEpoch(EpochStateOf(table));

    /// <summary>
    /// Whether the table is in the latest known epoch (<see cref="LatestEpoch"/>). Until it is, it might contain writes that the new leader
    /// site lacks.
    /// </summary>
    public bool IsInLatestEpoch(ServedTable table) => table.Group.Reader.Epoch == LatestEpoch;

    /// <summary>
    /// Whether the table with the given incarnation number was created in the epoch that this site leads. If this site has just handed the
    /// leadership over, checks the epoch that it led until then.
    /// </summary>
    public bool HasCreatedTable(long incarnation) => Current switch
    {
        { Role: SiteRole.Leader, AppliedEpoch: var epoch } => CatalogueKeys.EpochOf(incarnation) == epoch.Number,
        { Role: SiteRole.HandedOver, AppliedEpoch: var epoch } => CatalogueKeys.EpochOf(incarnation) == epoch.Number - 1,
        _ => false,
    };

    public void Apply(SiteEvent siteEvent)
    {
        lock (_gate)
        {
            SyncWithCatalogue();
            Step(siteEvent);
        }
    }

    public static TableEpochState EpochStateOf(ServedTable table) =>
        new(table.Group.Reader.Epoch, table.IsInitialSyncDone, CatalogueKeys.EpochOf(table.Incarnation.Number));

    private SiteState SyncWithCatalogue()
    {
        lock (_gate)
        {
            SiteEpoch applied = _catalogue.Epoch;
            if (applied != _state.AppliedEpoch)
                Step(_state.EventOf(applied));
            return _state;
        }
    }

    private void Step(SiteEvent siteEvent)
    {
        (SiteState next, SiteEffects effects) = _state.Step(siteEvent);
        if (next.AppliedEpoch != _state.AppliedEpoch)
            Volatile.Write(ref _epochStartedAt, _time.GetTimestamp());
        if (next.AppliedEpoch != _state.AppliedEpoch && next.IsLeaderSite)
            _announcements.SavePromotion(next.AppliedEpoch.Number);
        _state = next;
        if (effects.HasFlag(SiteEffects.Log))
        {
            LogLevel level = siteEvent is SiteEvent.EpochAnnounced ? LogLevel.Warning : LogLevel.Information;
            (string action, SiteEpoch epoch) =
                (siteEvent.GetType().Name, siteEvent is SiteEvent.EpochAnnounced ? next.LatestEpoch : next.AppliedEpoch);
            LogRoleChanged(level, action, next.Role, epoch.Number, epoch.Site, epoch.PromotedBy);
        }

        if (effects.HasFlag(SiteEffects.NotifyChanged))
            Changed.Raise();
        if (effects.HasFlag(SiteEffects.Reconnect))
            UpstreamChanged.Raise();
        if (effects.HasFlag(SiteEffects.CheckDirectRoute))
            DirectRouteCheckRequested.Raise();
    }

    [LoggerMessage(
        EventName = "RoleChanged", Message = "Site role is {Role} after {Action} with epoch {Epoch} of site {Site:N}, begun by {By:N}")]
    private partial void LogRoleChanged(LogLevel level, string action, SiteRole role, long epoch, Guid site, Guid by);
}
