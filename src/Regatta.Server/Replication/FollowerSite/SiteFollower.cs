using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Runs the tasks that pull each table's changes from this node's upstream, which is the leader site or a relay. Idle while this site is
/// the leader site. Thread-safe.
/// </summary>
internal sealed class SiteFollower
{
    // A node that needs longer than this to reach the leader site counts as cut off.
    private static readonly TimeSpan ReachabilityTimeout = TimeSpan.FromSeconds(2);

    // How often to look for changed addresses of the leader site's nodes, if nothing signals a change.
    private static readonly TimeSpan AddressRefreshInterval = TimeSpan.FromSeconds(1);

    private readonly WakeAllSignal _pullTargetsChanged = new();
    private readonly TableCatalogue _catalogue;
    private readonly ServedTables _servedTables;
    private readonly SiteLeadership _leadership;
    private readonly UpstreamRoutes _routes;
    private readonly IRemoteSiteClient _remoteSites;
    private readonly IGroupHost _groupHost;
    private readonly ISnapshotSource _smallerOnlySnapshots;
    private readonly IHistorySource _history;
    private readonly Dictionary<UpstreamKind, UpstreamLink> _links;
    private readonly SitePuller _nativePuller;
    private readonly PullLeadershipTransfer _leadershipTransfer;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;

    /// <summary>The epoch whose leader site this node follows, or null if the node has no upstream to pull changes from.</summary>
    private volatile StrongBox<SiteEpoch?> _followedEpoch = new();

    private ImmutableArray<Uri> _upstreamAddresses;

    public SiteFollower(
        TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, UpstreamRoutes routes,
        IRemoteSiteClient sites, IEnumerable<IUpstreamSource> sources, PeerRpcClient rpc, ServerOptions options, TimeProvider time,
        IGroupHost groups, UpstreamSnapshotFetcher files, UpstreamHistorySource history, UpstreamWatermarkProbe probe,
        ILoggerFactory loggers)
    {
        groups.LeaderChanged += _ => _pullTargetsChanged.Raise();
        (_catalogue, _servedTables, _leadership, _routes) = (catalogue, served, leadership, routes);
        (_remoteSites, _time) = (sites, time);
        (_groupHost, _smallerOnlySnapshots, _history) = (groups, files.For(SnapshotPurpose.FreeSpace), history);
        _logger = loggers.CreateLogger<SiteFollower>();
        PullOptions pullOptions = new()
        {
            PollInterval = options.ReplicationPollInterval,
            MaxBufferedBytes = options.MaxReplicationBytesInFlight / 64,
            MaxKeysPerRevision = options.MaxDeletedKeys,
        };
        ILogger<SitePuller> logger = loggers.CreateLogger<SitePuller>();
        _links = sources.ToDictionary(static source => source.Kind, source => new UpstreamLink(source, CreatePuller(source)));
        _nativePuller = _links[UpstreamKind.Native].Puller;
        _leadershipTransfer = new PullLeadershipTransfer(
            rpc, GetTargets, GetStatus, new GrowingBacklogDetector(served, time), probe, time,
            loggers.CreateLogger<PullLeadershipTransfer>());
        PauseGate = new ReplicationPauseGate(
            () => GetStatus(CatalogueKeys.CatalogueGroupId), catalogue, leadership, rpc, options, time,
            loggers.CreateLogger<ReplicationPauseGate>());

        SitePuller CreatePuller(IUpstreamSource source) => new(
            () => GetTargetsFor(source.Kind), options.RaftNodeId, source.Kind.ComparesHistory, source.Changes, pullOptions, Random.Shared,
            time, logger, source.Snapshots)
        { NextReconnection = () => probe.Reconnected.Next, FoundLeaderBehind = FoundLeaderBehind.Raise };
    }

    public ReplicationPauseGate PauseGate { get; }

    /// <summary>Raised whenever the leader site has answered that it lacks revisions of a table that this node pulls.</summary>
    public WakeAllSignal FoundLeaderBehind { get; } = new();

    public bool HasUpstream => _followedEpoch.Value is not null;

    /// <summary>Start this after the catalogue has applied its Raft log, and before the node serves requests.</summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAllAsync(
        [
            token => WorkLoop.RunAsync(
                RefreshAsync, [_leadership.Changed, _leadership.UpstreamChanged, _servedTables.TablesPublished], _time, _logger, token),
            .. _links.Values.Select(link => PullLoopOf(link.Puller)),
            _leadershipTransfer.RunAsync,
            PauseGate.RunAsync,
        ],
        cancellationToken);

    /// <summary>Null if another node pulls the table.</summary>
    public PullStatus? GetStatus(long groupId)
    {
        (IUpstreamSource source, SitePuller puller) = _links[_catalogue.UpstreamKind];
        return groupId == CatalogueKeys.CatalogueGroupId ? source.GetTableListStatus(puller) : puller.GetStatus(groupId);
    }

    /// <inheritdoc cref="TablePuller.IsStreaming"/>
    public bool IsStreaming(long groupId) => _nativePuller.Find(groupId)?.IsStreaming == true;

    /// <summary>Lets the leader site's copy replace a diverged table. See <see cref="TablePuller.AllowAdoptingLeaderSiteCopy"/>.</summary>
    public ServerError? AllowAdoptingLeaderSiteCopy(long groupId, bool isDryRun)
    {
        UpstreamKind upstream = _catalogue.UpstreamKind;
        if (!upstream.ComparesHistory)
            return ServerError.FailedPrecondition($"`regatta table adopt` is not supported, because the leader site runs {upstream.Name}");
        if (_leadership.Role == SiteRole.Recovered)
            return ServerError.FailedPrecondition(
                "`regatta table adopt` works only at a follower site, but this site is becoming the leader site after a recovery; "
                    + "see `regatta status`");
        if (PauseGate.PauseError is { } refusal)
            return refusal;
        if (_followedEpoch.Value is null)
            return ServerError.Unavailable(
                "cannot adopt the table, because this site has not found its leader site yet; see `regatta status`");
        if (_nativePuller.Find(groupId) is not { } puller)
            return new ServerError(ErrorKind.Unavailable,
                "cannot adopt the table, because its replication is not running (its Raft leader may be changing); "
                    + "try again, and see `regatta status` if this persists");
        return puller.AllowAdoptingLeaderSiteCopy(isDryRun) is { } error ? new ServerError(ErrorKind.FailedPrecondition, error) : null;
    }

    /// <summary>
    /// Tests whether this node could take over a table's replication, by requesting the table's next changes from the upstream.
    /// </summary>
    public async Task<bool> CanReachUpstreamAsync(string table, CancellationToken cancellationToken)
    {
        if (GetTargets().FirstOrDefault(target => target.Name == table) is not { } target)
            return false;
        using TimeLimit limit = new(ReachabilityTimeout, _time, cancellationToken);
        for (int attempt = 0; attempt < _remoteSites.UpstreamAddresses.Length; attempt++)
        {
            try
            {
                return await ProbeUpstreamAsync(target, limit.Token);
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

    private Func<CancellationToken, Task> PullLoopOf(SitePuller puller) => token => puller.RunAsync(() => _pullTargetsChanged.Next, token);

    /// <summary>Each kind of upstream has its own puller. Only that of the current kind gets tables.</summary>
    private IEnumerable<PullTarget> GetTargetsFor(UpstreamKind kind)
    {
        if (kind != _catalogue.UpstreamKind)
            return [];
        return GetTargets().Where(target => CanPull(kind, target));
    }

    private static bool CanPull(UpstreamKind kind, PullTarget target) =>
        kind.HasCatalogue || target.Name != LeaderSiteTables.CatalogueTableName;

    /// <summary>
    /// Returns the tables to pull. Normally these are all tables. While this site is becoming the leader site, they are only those that
    /// still lack writes of the former leader site.
    /// </summary>
    private IEnumerable<PullTarget> GetTargets()
    {
        SiteEpoch epoch = _leadership.LatestEpoch;
        if (epoch != _followedEpoch.Value)
            return [];
        ISnapshotSource? smallerSnapshots = _catalogue.UpstreamKind.SendsTableFiles ? _smallerOnlySnapshots : null;
        IEnumerable<PullTarget> tables = _servedTables.Snapshot.Tables
            .Where(table => !_leadership.IsLeaderSite || !(_leadership.HasEnteredEpoch(table) || _leadership.IsNewInEpoch(table)))
            .Select(table => new PullTarget(table.Name, table.Incarnation, table.Group)
            {
                Epoch = epoch,
                GetPause = PauseGate.GetPause,
                DiskPolicy = new(batch => _groupHost.GetDiskRefusal(table.Group.GroupId, batch), smallerSnapshots),
                History = _catalogue.UpstreamKind.SendsTableFiles ? _history : null,
            });
        if (_leadership.IsLeaderSite)
            return tables;
        return tables.Prepend(
            new PullTarget(LeaderSiteTables.CatalogueTableName, _catalogue.Incarnation, _catalogue.Group) { Epoch = epoch });
    }

    private Task<TimeSpan> RefreshAsync(ChangeWaiter next, CancellationToken cancellationToken)
    {
        // While this site is becoming the leader site, it keeps pulling each table until that table has entered the new epoch.
        bool isPulling = !_leadership.IsLeaderSite;
        foreach (ServedTable table in isPulling ? [] : _servedTables.Snapshot.Tables)
            isPulling |= !_leadership.HasEnteredEpoch(table, next);
        _followedEpoch = new StrongBox<SiteEpoch?>(_routes.RedirectConnections());
        if (_upstreamAddresses != _remoteSites.UpstreamAddresses)
        {
            _upstreamAddresses = _remoteSites.UpstreamAddresses;
            _nativePuller.RetryNow();
        }

        _pullTargetsChanged.Raise();
        return Task.FromResult(isPulling ? AddressRefreshInterval : Timeout.InfiniteTimeSpan);
    }

    private async Task<bool> ProbeUpstreamAsync(PullTarget target, CancellationToken cancellationToken)
    {
        IUpstreamSource source = _links[_catalogue.UpstreamKind].Source;
        if (!CanPull(source.Kind, target))
        {
            await source.Changes.ListTablesAsync(cancellationToken);
            return true;
        }

        FeedPosition next = new(target.Group.Reader.Revision + 1, target.Incarnation, null) { FollowedEpoch = target.Epoch };
        await foreach (PulledItem item in source.Changes.PullAsync(target.Name, next, cancellationToken))
            return item.Item is not FeedItem.Diverged;
        return true;
    }

    private sealed record UpstreamLink(IUpstreamSource Source, SitePuller Puller);
}
