using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Grpc.Core;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Storage;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>The parts of a node that follow the leader site: the connection to it, and the pullers. Idle while this site leads.</summary>
internal sealed class FollowerParts : IAsyncDisposable
{
    // A node that does not answer quickly is no better than this one.
    private static readonly TimeSpan ReachTimeout = TimeSpan.FromSeconds(2);

    private static readonly TimeSpan LookInterval = TimeSpan.FromMilliseconds(20);

    // How often to look for changed addresses of the leader site's nodes.
    private static readonly TimeSpan AddressInterval = TimeSpan.FromSeconds(1);

    private readonly CancellationTokenSource _stopping = new();
    private readonly LeaderSiteSnapshots _snapshots;
    private readonly Catalogue _catalogue;
    private readonly TableReconciler _reconciler;
    private readonly GrpcLeaderSite _site;
    private readonly NodeOptions _options;
    private readonly SiteLeadership _leadership;
    private readonly Func<Guid, ImmutableArray<Uri>> _addressesOf;
    private readonly ServedTables _served;
    private readonly PullTarget _system;
    private readonly SitePuller _puller;
    private readonly GoCatalogue? _goCatalogue;
    private readonly EmptyCatalogueCheck _emptyCatalogue;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;
    private readonly Task _pulling;
    private long _lookedAt;
    private volatile bool _hasCatalogue;

    /// <summary>The epoch whose leader site <see cref="Leader"/> leads to.</summary>
    private volatile StrongBox<SiteEpoch> _followed = new();

    /// <summary>Starts the pullers.</summary>
    /// <param name="addressesOf">Returns the replication URLs of a site; empty: not known.</param>
    public FollowerParts(
        NodeOptions options, NodeCertificates certificates, IGroupHost groups, Catalogue catalogue, TableReconciler reconciler, SiteLeadership leadership, Func<Guid, ImmutableArray<Uri>> addressesOf, Guid history,
        ServedTables served, TimeProvider time, ILoggerFactory loggers)
    {
        bool isUnderGo = GoHistory.Is(history);
        (_options, _leadership, _addressesOf, _served) = (options, leadership, addressesOf, served);
        _time = time;
        _logger = loggers.CreateLogger<FollowerParts>();
        Leader = Endpoints(options, certificates, isUnderGo, time);
        _snapshots = new LeaderSiteSnapshots(groups, Leader, (int)options.ReplicationMaxRecoveries);
        _site = new GrpcLeaderSite(Leader, time);
        _system = new PullTarget(LeaderSiteTables.Catalogue, new Incarnation(history, CatalogueKeys.CatalogueIncarnation), catalogue.Group);
        _catalogue = catalogue;
        _hasCatalogue = isUnderGo || options.Role == NodeRole.Leader || catalogue.Group.Reader.Revision > 0;
        _reconciler = reconciler;
        // A Go Regatta leader site lists its tables in another way.
        _puller = new SitePuller(
            isUnderGo ? () => Targets().Skip(1) : Targets,
            options.RaftNodeId,
            comparesHistory: !isUnderGo,
            _site,
            new PullOptions { PollInterval = options.ReplicationPollInterval },
            Random.Shared,
            time,
            loggers.CreateLogger<SitePuller>(),
            isUnderGo ? null : _snapshots);
        _goCatalogue = isUnderGo
            ? new GoCatalogue(catalogue, options.RaftNodeId, _site, options.ReplicationReconcileInterval, time, loggers.CreateLogger<GoCatalogue>())
            : null;
        PullHandover handover = new(groups.Site, options.RaftNodeId, Targets, Status, time, loggers.CreateLogger<PullHandover>());
        _emptyCatalogue = new EmptyCatalogueCheck(_site, () => catalogue.Group.Reader.Revision, time);
        _pulling = Task.WhenAll(
            _puller.RunAsync(_stopping.Token),
            handover.RunAsync(_stopping.Token),
            FollowAsync(_stopping.Token),
            options.Role == NodeRole.Follower ? _emptyCatalogue.RunAsync(_stopping.Token) : Task.CompletedTask,
            _goCatalogue?.RunAsync(_stopping.Token) ?? Task.CompletedTask);
    }

    public ChannelSet Leader { get; }

    /// <inheritdoc cref="TablePuller.FindOlderAsync"/>
    public Func<CancellationToken, Task<string?>> FindOlderAsync { private get; set; } = static _ => Task.FromResult<string?>("the node is starting");

    /// <summary>The leader site that is followed runs Go Regatta.</summary>
    public bool IsUnderGo => _goCatalogue is not null;

    /// <summary>What the node waits for before it serves its tables; null: nothing.</summary>
    public string? Waiting
    {
        get
        {
            long known = _catalogue.Group.Reader.Revision;
            if (_leadership.Leads)
                return _served.Snapshot.Tables.All(_leadership.HasBegun) ? null : "waiting for the last writes of the former leader site";
            if (!HasCatalogue || (known == 0 && !_emptyCatalogue.IsEmpty && CatalogueStatus is not { State: PullState.Following }))
                return "waiting for the leader site's catalogue" + (CatalogueStatus is { Reason.Length: > 0 } status ? ": " + status.Reason : "");
            return _reconciler.Reached < known ? "opening new tables" : null;
        }
    }

    /// <summary>
    /// The catalogue was received once: before this start, or since. Until then the node knows no access rules, refuses calls, and is not
    /// ready. Never becomes false again.
    /// </summary>
    public bool HasCatalogue
    {
        get
        {
            if (!_hasCatalogue && IsCatalogueReceived)
                _hasCatalogue = true;
            return _hasCatalogue;
        }
    }

    /// <summary>Another node of the site may pull the catalogue, which this node learns by the changes that it applies.</summary>
    private bool IsCatalogueReceived => _emptyCatalogue.IsEmpty || (CatalogueStatus is { } status
        // The last known revision counts, also if the leader site cannot be reached any more.
        ? (status.State == PullState.Following || status.LeaderSiteRevision > 0) && _catalogue.Group.Reader.Revision >= status.LeaderSiteRevision
        : _catalogue.Group.Reader.Revision > 0);

    private PullStatus? CatalogueStatus => Status(CatalogueKeys.CatalogueGroup);

    /// <param name="isUnderGo">The leader site runs Go Regatta; while that is not known, false.</param>
    public static ChannelSet Endpoints(NodeOptions options, NodeCertificates certificates, bool isUnderGo, TimeProvider time) =>
        LeaderSiteEndpoints.Open(options.ReplicationLeaderAddress, (int)options.ReplicationMaxReceiveBytes, (int)options.RaftNodeId, isUnderGo, certificates.LeaderSite, time);

    /// <summary>Status of this node's puller of a table; null: another node pulls it.</summary>
    public PullStatus? Status(long groupId) =>
        _goCatalogue is not null && groupId == CatalogueKeys.CatalogueGroup ? _goCatalogue.Status : _puller.Status(groupId);

    /// <summary>As <see cref="TablePuller.Adopt"/>.</summary>
    public Rejection? Adopt(long groupId)
    {
        if (IsUnderGo)
            return new Rejection(StatusCode.FailedPrecondition, "the leader site runs Go Regatta, which has no history ids");
        if (_puller.Find(groupId) is not { } puller)
            return new Rejection(StatusCode.Unavailable, "the table's leader is changing; try again");
        return puller.Adopt() is { } obstacle ? new Rejection(StatusCode.FailedPrecondition, obstacle) : null;
    }

    /// <summary>Whether this node could continue to pull a table from the leader site.</summary>
    public async Task<bool> ReachesAsync(string table, CancellationToken cancellationToken)
    {
        if (Targets().FirstOrDefault(target => target.Name == table) is not { } target)
            return false;
        using TimeLimit limit = new(ReachTimeout, _time, cancellationToken);
        for (int tries = 0; tries < Leader.Count; tries++)
        {
            try
            {
                return await AnswersAsync(target, limit.Token);
            }
            catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Unreachable)
            {
                // The next node of the leader site is asked.
            }
            catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException)
            {
                return false;
            }
        }

        return false;
    }

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync();
        await _pulling;
        _snapshots.Dispose();
        Leader.Dispose();
        _stopping.Dispose();
    }

    /// <summary>What this site pulls: everything, or while it becomes the leader site the tables that lack writes of the former one.</summary>
    private IEnumerable<PullTarget> Targets()
    {
        SiteEpoch epoch = _leadership.Latest;
        if (epoch != _followed.Value)
            return [];
        IEnumerable<PullTarget> tables = _served.Snapshot.Tables.Where(table => !_leadership.Leads || !(_leadership.HasBegun(table) || _leadership.IsNew(table)))
            .Select(table => new PullTarget(table.Name, table.Incarnation, table.Group) { Epoch = epoch, FindOlderAsync = token => FindOlderAsync(token) });
        return _leadership.Leads ? tables : tables.Prepend(_system with { Epoch = epoch });
    }

    private Task FollowAsync(CancellationToken cancellationToken) => Periodically.RunAsync(
        _ =>
        {
            FollowLatest();
            return Task.CompletedTask;
        },
        LookInterval, _time, _logger, cancellationToken);

    /// <summary>Connects to the site that leads now, or of which this site is the successor.</summary>
    private void FollowLatest()
    {
        SiteEpoch latest = _leadership.Latest;
        bool isNew = latest != _followed.Value;
        if (_leadership.Source is not { } source || source == _leadership.Site || (!isNew && _time.GetElapsedTime(_lookedAt) < AddressInterval))
            return;
        _lookedAt = _time.GetTimestamp();
        ImmutableArray<Uri> addresses = Addresses(source);
        if (!addresses.IsEmpty && !addresses.SequenceEqual(Leader.Addresses))
            Leader.Redirect(addresses, (int)_options.RaftNodeId);
        // A successor is connected to the former leader site already.
        if (isNew && (!addresses.IsEmpty || latest.Site == _leadership.Site))
            _followed = new StrongBox<SiteEpoch>(latest);
    }

    private ImmutableArray<Uri> Addresses(Guid site)
    {
        try
        {
            return _addressesOf(site) is { IsEmpty: false } known ? known : site == _leadership.Latest.Site ? _leadership.ToldAddresses : [];
        }
        catch (ObjectDisposedException)
        {
            // The catalogue's state is being replaced, or the node stops.
            return [];
        }
    }

    private async Task<bool> AnswersAsync(PullTarget target, CancellationToken cancellationToken)
    {
        if (IsUnderGo && target.Name == LeaderSiteTables.Catalogue)
        {
            await _site.TablesAsync(cancellationToken);
            return true;
        }

        await foreach (PulledItem item in _site.PullAsync(target.Name, new FeedPosition(target.Group.Reader.Revision + 1, target.Incarnation, null), cancellationToken))
            return item.Item is not FeedItem.Diverged;
        return true;
    }
}
