using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Runs the tasks that pull each table's changes from this node's upstream, which is the leader site or a relay. Idle while this site is
/// the leader site. Thread-safe.
/// </summary>
internal sealed class SiteFollower
{
    // A node that needs longer than this to reach the leader site counts as cut off.
    private static readonly TimeSpan ReachTimeout = TimeSpan.FromSeconds(2);

    // How often to look for changed addresses of the leader site's nodes, if nothing signals a change.
    private static readonly TimeSpan AddressInterval = TimeSpan.FromSeconds(1);

    /// <summary>Raised when the tables to pull (<see cref="Targets"/>) or their Raft leaders might have changed.</summary>
    private readonly Signal _targetsChanged = new();
    private readonly TableCatalogue _catalogue;
    private readonly ServedTables _served;
    private readonly SiteLeadership _leadership;
    private readonly UpstreamRoutes _routes;
    private readonly IRemoteSites _sites;
    private readonly IGroupHost _groups;
    private readonly ISnapshotSource _smaller;
    private readonly SitePuller _puller;
    private readonly SitePuller _goPuller;
    private readonly PullHandover _handover;
    private readonly GoCatalogue _goCatalogue;
    private readonly GoLeaderSite _go;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;

    /// <summary>The epoch whose leader site this node follows, or null if the node has no upstream to pull changes from.</summary>
    private volatile StrongBox<SiteEpoch?> _followed = new();

    private ImmutableArray<Uri> _upstream;

    public SiteFollower(
        TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, UpstreamRoutes routes,
        IRemoteSites sites, RevokingSnapshots snapshots, SiteRpc rpc, ServerOptions options, TimeProvider time,
        IGroupHost groups, GoLeaderSite go, GoCatalogue goCatalogue, LeaderSiteSnapshots files, ILoggerFactory loggers)
    {
        groups.LeaderChanged += _ => _targetsChanged.Raise();
        (_catalogue, _served, _leadership, _routes) = (catalogue, served, leadership, routes);
        (_sites, _time, _go, _goCatalogue) = (sites, time, go, goCatalogue);
        (_groups, _smaller) = (groups, files.Smaller);
        _logger = loggers.CreateLogger<SiteFollower>();
        PullOptions pulling = new() { PollInterval = options.ReplicationPollInterval, WindowBytes = options.ReplicationBudgetBytes / 64 };
        ILogger<SitePuller> logger = loggers.CreateLogger<SitePuller>();
        _puller = new SitePuller(
            () => catalogue.FollowsGoRegatta ? [] : Targets(), options.RaftNodeId, comparesHistory: true, sites, pulling, Random.Shared,
            time, logger, snapshots);
        // Leave out the catalogue, because Go Regatta has none. GoCatalogue polls the list of tables instead.
        _goPuller = new SitePuller(
            () => catalogue.FollowsGoRegatta ? Targets().Where(static target => target.Name != LeaderSiteTables.Catalogue) : [],
            options.RaftNodeId, comparesHistory: false, go, pulling, Random.Shared, time, logger, go);
        _handover = new PullHandover(rpc, Targets, Status, new BacklogTrend(served, time), time, loggers.CreateLogger<PullHandover>());
        Gate = new CatalogueGate(
            () => Status(CatalogueKeys.CatalogueGroup), catalogue, leadership, rpc, options, time, loggers.CreateLogger<CatalogueGate>());
    }

    public CatalogueGate Gate { get; }

    /// <summary>Whether this node knows where to pull changes from.</summary>
    public bool HasUpstream => _followed.Value is not null;

    /// <summary>
    /// Runs replication until cancelled. Start it after the catalogue has applied its Raft log, and before the node serves requests.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAllAsync(
        [
            token => WorkLoop.RunAsync(
                RefreshAsync, [_leadership.Changed, _leadership.UpstreamChanged, _served.Published], _time, _logger, token),
            token => _puller.RunAsync(() => _targetsChanged.Next, token),
            token => _goPuller.RunAsync(() => _targetsChanged.Next, token),
            _handover.RunAsync,
            Gate.RunAsync,
            _goCatalogue.RunAsync,
        ],
        cancellationToken);

    /// <summary>Returns a table's replication status on this node, or null if another node pulls the table.</summary>
    public PullStatus? Status(long groupId) => !_catalogue.FollowsGoRegatta ? _puller.Status(groupId)
        : groupId == CatalogueKeys.CatalogueGroup ? _goCatalogue.Status
        : _goPuller.Status(groupId);

    /// <summary>Lets the leader site's copy replace a diverged table. See <see cref="TablePuller.Adopt"/>.</summary>
    public ServerError? Adopt(long groupId)
    {
        if (_catalogue.FollowsGoRegatta)
            return new ServerError(ErrorKind.FailedPrecondition, "`regatta table adopt` is not supported, because the leader site runs Go "
                + "Regatta");
        if (_leadership.Role == SiteRole.Recovered)
            return ServerError.Precondition(
                "`regatta table adopt` works only at a follower site, but this site is becoming the leader site after a recovery; "
                    + "see `regatta status`");
        if (Gate.Refusal is { } refusal)
            return refusal;
        if (_followed.Value is null)
            return ServerError.Unavailable(
                "cannot adopt the table, because this site has not found its leader site yet; see `regatta status`");
        if (_puller.Find(groupId) is not { } puller)
            return new ServerError(ErrorKind.Unavailable,
                "cannot adopt the table, because its replication is not running (its Raft leader may be changing); "
                    + "try again, and see `regatta status` if this persists");
        return puller.Adopt() is { } obstacle ? new ServerError(ErrorKind.FailedPrecondition, obstacle) : null;
    }

    /// <summary>
    /// Tests whether this node could take over a table's replication, by requesting the table's next changes from the upstream.
    /// </summary>
    public async Task<bool> ReachesAsync(string table, CancellationToken cancellationToken)
    {
        if (Targets().FirstOrDefault(target => target.Name == table) is not { } target)
            return false;
        using TimeLimit limit = new(ReachTimeout, _time, cancellationToken);
        for (int tries = 0; tries < _sites.UpstreamAddresses.Length; tries++)
        {
            try
            {
                return await AnswersAsync(target, limit.Token);
            }
            catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Unreachable)
            {
                // Try the upstream's next node.
            }
            catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException)
            {
                return false;
            }
        }

        return false;
    }

    /// <summary>
    /// Returns the tables to pull. Normally these are all tables. While this site is becoming the leader site, they are only those that
    /// still lack writes of the former leader site.
    /// </summary>
    private IEnumerable<PullTarget> Targets()
    {
        SiteEpoch epoch = _leadership.Latest;
        if (epoch != _followed.Value)
            return [];
        IEnumerable<PullTarget> tables = _served.Snapshot.Tables
            .Where(table => !_leadership.Leads || !(_leadership.HasBegun(table) || _leadership.IsNew(table)))
            .Select(table => new PullTarget(table.Name, table.Incarnation, table.Group)
            {
                Epoch = epoch,
                Hold = Gate.Hold,
                Disk = new(batch => _groups.DiskRefusal(table.Group.GroupId, batch), _catalogue.FollowsGoRegatta ? null : _smaller),
            });
        return _leadership.Leads
            ? tables
            : tables.Prepend(new PullTarget(LeaderSiteTables.Catalogue, _catalogue.Incarnation, _catalogue.Group) { Epoch = epoch });
    }

    private Task<TimeSpan> RefreshAsync(NextChange next, CancellationToken cancellationToken)
    {
        // While this site is becoming the leader site, it keeps pulling each table until that table has entered the new epoch.
        bool pulls = !_leadership.Leads;
        foreach (ServedTable table in pulls ? [] : _served.Snapshot.Tables)
            pulls |= !_leadership.HasBegun(table, next);
        _followed = new StrongBox<SiteEpoch?>(_routes.Connect());
        if (_upstream != _sites.UpstreamAddresses)
        {
            _upstream = _sites.UpstreamAddresses;
            _puller.RetryNow();
        }

        _targetsChanged.Raise();
        return Task.FromResult(pulls ? AddressInterval : Timeout.InfiniteTimeSpan);
    }

    private async Task<bool> AnswersAsync(PullTarget target, CancellationToken cancellationToken)
    {
        if (_catalogue.FollowsGoRegatta && target.Name == LeaderSiteTables.Catalogue)
        {
            await _sites.TablesAsync(cancellationToken);
            return true;
        }

        FeedPosition next = new(target.Group.Reader.Revision + 1, target.Incarnation, null) { FollowedEpoch = target.Epoch };
        await foreach (PulledItem item in (_catalogue.FollowsGoRegatta ? _go : (ILeaderSite)_sites).PullAsync(
            target.Name, next, cancellationToken))
            return item.Item is not FeedItem.Diverged;
        return true;
    }
}
