using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Repairs;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Runs all Raft groups of one node over one shared log store and storage environment. Creates and owns the components for their lifecycle,
/// maintenance, snapshots and membership.
/// </summary>
public sealed class GroupHost : IGroupHost
{
    /// <summary>
    /// The interval of the only timer that runs on an idle node. The timer sends disk reports and polls for changes that raise no event.
    /// </summary>
    private static readonly TimeSpan TickInterval = TimeSpan.FromSeconds(1);

    private readonly CancellationTokenSource _stopping = new();
    private readonly NodeDirectory _directory;
    private readonly StorageEnvironment _environment;
    private readonly SiteNetwork? _network;
    private readonly LogRepair _logRepair;
    private readonly GroupLifecycle _lifecycle;
    private readonly SnapshotServer _server;
    private readonly SnapshotFetches _fetches;
    private readonly SnapshotStaging _staging;
    private readonly SnapshotCatchUp _catchUp;
    private readonly DiskSpaceWatch _disks;
    private readonly BackgroundJob _tick;
    private readonly BackgroundJob? _members;
    private readonly BackgroundJob? _heartbeats;
    private readonly CancellationTokenRegistration _onFailure;
    private int _disposed;

    private GroupHost(
        NodeDirectory directory, GroupHostOptions options, StorageEnvironment environment, GroupContext shared, SiteNetwork? network,
        LogRepair logRepair)
    {
        (_directory, _environment, _network, _logRepair) = (directory, environment, network, logRepair);
        GroupContext context = Context = shared with
        {
            Site = () => directory.Identity.Site,
            NeedSnapshot = OnSnapshotNeeded,
            HistoryAgrees = OnHistoryAgrees,
            Changed = OnChanged,
            Throttle = () => Maintenance!.ThrottleAsync(),
            LeaderChanged = OnLeaderChanged,
        };
        Site = network ?? (ISiteLink)new SingleNodeSite(context.NodeId);
        Membership = new SiteMembership(context, network, () => directory.Identity.Store, Groups);
        _lifecycle = new GroupLifecycle(directory, options, environment, context, Groups, Membership, network, _stopping.Token);
        _server = new SnapshotServer(
            context, Groups, new CompactedSnapshots(context, environment, _stopping.Token), options.SnapshotBytesPerSecond);
        _fetches = new SnapshotFetches(context, options.Site?.SnapshotFetches ?? 1);
        _staging = new SnapshotStaging(directory, environment, context, Groups, _fetches, _stopping.Token);
        _catchUp = new SnapshotCatchUp(directory, context, Groups, _lifecycle, _fetches, _staging, _stopping.Token);
        Repairs = new GroupRepairs(directory, environment, context, Groups, _lifecycle, _fetches);
        Purges = new GroupPurges(directory, context, Groups, _server.Source, _catchUp);
        _disks = new DiskSpaceWatch(context, Groups, options.DiskInterval, directory.Root);
        Maintenance = new GroupMaintenance(context, options, environment, Groups, _lifecycle);
        ILogger logger = context.Loggers.CreateLogger<GroupHost>();
        _tick = new BackgroundJob(TickInterval, _ => TickAsync(), context.Time, logger);
        if (network is not null)
        {
            TimeSpan interval = options.Groups.HeartbeatInterval;
            _members = new BackgroundJob(
                interval, new MembershipReconciler(context, Membership, network, Groups).PassAsync, context.Time, logger);
            if (options.Groups.Engine.NeedsPolling)
                _heartbeats = new BackgroundJob(interval, _ => SendHeartbeatsAsync(), context.Time, logger);
        }

        _onFailure = context.FailStop.Token.UnsafeRegister(_ => _lifecycle.AbortAll(), null);
        _tick.Schedule();
        _heartbeats?.Schedule();
    }

    public event Action<long>? LeaderChanged;

    public ISiteLink Site { get; }

    public SiteMembership Membership { get; }

    ISiteMembership IGroupHost.Membership => Membership;

    public ChangelogPins Pins => _lifecycle.Pins;

    public IGroupPurges Purges { get; }

    public IGroupRepairs Repairs { get; }

    public IReadOnlyCollection<long> OnDisk => _lifecycle.OnDisk;

    public Task<string> Failure => Context.FailStop.Failure;

    public IReadOnlyList<NodeDisk> Disks => Context.Disks.Nodes;

    public string? DiskShortage => Context.Disks.Shortage(usesReserve: false);

    public TimeSpan LogBusyTime => Context.Log.BusyTime;

    public bool IsLogSlow => Context.Log.IsSlow;

    public IReadOnlyList<ReplacedState> Replaced => ReplacedHistory.All(_directory);

    /// <summary>The dependencies that all groups share. Exposed so that tests can simulate a crash of the node.</summary>
    internal GroupContext Context { get; }

    internal GroupSet Groups { get; } = new();

    internal GroupMaintenance Maintenance { get; }

    public TimeSpan ApplyBusyTime(long groupId) => Groups.Find(groupId)?.ApplyBusyTime ?? TimeSpan.Zero;

    /// <summary>
    /// Opens the Raft log and connects to the site's other nodes, if there are any. Completes once this node has joined its site. The
    /// caller then starts the groups, and still owns the directory.
    /// </summary>
    /// <exception cref="InvalidDataException">The log is damaged and cannot be repaired. The message says what to do.</exception>
    /// <exception cref="IOException">The log cannot be opened, or the node cannot listen on its peer address.</exception>
    /// <exception cref="OperationCanceledException">The call was cancelled before the node had joined a site.</exception>
    public static async Task<GroupHost> OpenAsync(
        NodeDirectory dir, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time,
        CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(dir);
        ArgumentNullException.ThrowIfNull(options);
        FailStop failStop = new();
        StorageEnvironment? environment = null;
        GroupHost? host = null;
        GroupTrace? trace = null;
        try
        {
            if (!dir.IsInPlace)
                await CopiedDirectory.SettleAsync(dir, options, loggers, time, cancellationToken).ConfigureAwait(false);
            environment = new StorageEnvironment(options.Storage, time);
            trace = options.TracePath is { } path ? GroupTrace.Open(path, dir.Identity.NodeId, options.Site?.Members.Count ?? 1) : null;
            LogRepair logRepair = new(dir, options, loggers, time);
            RaftLogStore log = await Task
                .Run(() => logRepair.OpenAsync(failStop, trace, environment, cancellationToken), CancellationToken.None)
                .ConfigureAwait(false);
            DiskSpaceMonitor disk = new(options.LowWaterBytes, () => FreeSpace.BytesAvailable(dir.Root));
            disk.Measure();
            SiteNetwork? network =
                options.Site is { } site ? new SiteNetwork(dir, site, options.Groups.Engine, options.Progress, loggers, time) : null;
            SiteMembers members = network?.Members ?? SiteMembers.Alone(dir.Identity.NodeId);
            GroupContext context = new(dir.Identity.NodeId, members, log, dir.ScratchPath, failStop, disk, options.Groups, loggers, time);
            host = new GroupHost(dir, options, environment, context, network, logRepair);
            await host.JoinSiteAsync(cancellationToken).ConfigureAwait(false);
            return host;
        }
        catch
        {
            if (host is not null)
            {
                await host.DisposeAsync().ConfigureAwait(false);
                throw;
            }

            trace?.Dispose();
            environment?.Dispose();
            failStop.Dispose();
            throw;
        }
    }

    public IDisposable OpenReplaced(ReplacedState replaced, out ITableReader table)
    {
        TableStore store = TableStore.Open(replaced.Path, TableStore.ReadFlushed(replaced.Path).Incarnation, _environment);
        table = store;
        return store;
    }

    public ValueTask<ITableGroup> StartAsync(GroupSpec spec, CancellationToken cancellationToken) =>
        _lifecycle.StartAsync(spec, cancellationToken);

    public bool HasUsableState(long groupId, bool withWholeLog) => _lifecycle.HasUsableState(groupId, withWholeLog);

    public bool MustFetch(long groupId) => _lifecycle.MustFetch(groupId);

    public bool TryGet(long groupId, [NotNullWhen(true)] out ITableGroup? group)
    {
        group = Groups.TryGetSlot(groupId, out GroupSlot? slot) ? slot.Group : null;
        return group is not null;
    }

    public ValueTask DropAsync(long groupId, CancellationToken cancellationToken) => _lifecycle.DropAsync(groupId, cancellationToken);

    public ValueTask<string> QuarantineAsync(long groupId, long epoch, CancellationToken cancellationToken) =>
        _lifecycle.QuarantineAsync(groupId, epoch, cancellationToken);

    public Task<InstallCommand> StageAsync(
        long groupId, RemoteSiteCall remote, long leastRevision, Incarnation? copied, CancellationToken cancellationToken) =>
        _staging.StageAsync(groupId, remote, new SnapshotOpenRequest(0, leastRevision), copied, cancellationToken);

    public Task<InstallCommand> StageFilesAsync(
        long groupId, ITableFiles files, long leastRevision, Incarnation? copied, CancellationToken cancellationToken) =>
        _staging.StageFilesAsync(groupId, files, new SnapshotOpenRequest(0, leastRevision), copied, cancellationToken);

    public Task<InstallCommand> StageSmallerAsync(
        long groupId, RemoteSiteCall remote, long leastRevision, CancellationToken cancellationToken) => _staging.StageAsync(
            groupId, remote, new SnapshotOpenRequest(0, leastRevision, SnapshotOpenRequest.Compacted), copied: null, cancellationToken);

    public string? DiskRefusal(long groupId, TableCommand command) => Groups.Find(groupId)?.DiskRefusal(command);

    public Task<ITableFiles> BuildAsync(
        Incarnation incarnation, long revision, SiteEpoch epoch, IAsyncEnumerable<IReadOnlyList<LoadedRecord>> pages,
        CancellationToken cancellationToken) => BuiltSnapshot.OfAsync(
            _directory.ScratchPath, incarnation, revision, epoch,
            pages.Select(page => DiskShortage is { } shortage
                ? throw new IOException($"not enough disk space for the table's files: {shortage}")
                : page),
            _environment, cancellationToken);

    public Task<ITableFiles> CopyAsync(long groupId, long leastRevision, CancellationToken cancellationToken) =>
        _server.CopyAsync(groupId, leastRevision, cancellationToken);

    public ValueTask<ReadOnlyMemory<byte>> ServeFilesAsync(
        Guid asker, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        _server.ServeFilesAsync(asker, groupId, call, request, cancellationToken);

    public async ValueTask DisposeAsync()
    {
        if (Interlocked.Exchange(ref _disposed, 1) != 0)
            return;
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _tick.DisposeAsync().ConfigureAwait(false);
        if (_members is not null)
            await _members.DisposeAsync().ConfigureAwait(false);
        await _disks.DisposeAsync().ConfigureAwait(false);
        await Maintenance.DisposeAsync().ConfigureAwait(false);
        await _catchUp.DrainAsync().ConfigureAwait(false);
        await _staging.DrainAsync().ConfigureAwait(false);
        // Heartbeats continue until the leaderships are transferred, so that no node starts an election.
        await _lifecycle.TransferLeadershipAsync().ConfigureAwait(false);
        if (_heartbeats is not null)
            await _heartbeats.DisposeAsync().ConfigureAwait(false);
        await _lifecycle.StopAllAsync().ConfigureAwait(false);
        if (_network is not null)
            await _network.DisposeAsync().ConfigureAwait(false);
        await _server.DisposeAsync().ConfigureAwait(false);
        await _onFailure.DisposeAsync().ConfigureAwait(false);
        Context.Log.Dispose();
        Context.Log.Trace?.Dispose();
        _environment.Dispose();
        Context.FailStop.Dispose();
        _fetches.Dispose();
        _stopping.Dispose();
    }

    private Task JoinSiteAsync(CancellationToken cancellationToken) =>
        _network?.StartAsync(
            new GroupRequests(Context, Groups, Membership, _staging), _server.Source, Context.Log, Context.Options, cancellationToken)
        ?? Task.CompletedTask;

    private void OnSnapshotNeeded(SnapshotNeed need) => _catchUp.Begin(need);

    private void OnHistoryAgrees(long groupId)
    {
        if (!Groups.TryGetSlot(groupId, out GroupSlot? slot) || slot.State is not { } state)
            return;
        slot.Replacement = null;
        DivergedMark.Clear(state.Directory);
    }

    private void OnChanged(long groupId)
    {
        Maintenance.MarkDirty(groupId);
        _disks.OnWrite();
        _members?.Schedule();
    }

    private void OnLeaderChanged(long groupId)
    {
        OnChanged(groupId);
        LeaderChanged?.Invoke(groupId);
    }

    private async Task<bool> TickAsync()
    {
        if (Context.Log.BackgroundError() is { } error)
            Context.FailStop.Trigger(error);
        if (Context.Log.Damage is { } damage)
            _logRepair.OnDamage(damage, Site, Context.FailStop);
        Maintenance.Tick();
        // Poll for membership changes, because a follower can receive one without an event being raised. Skip this if the site's membership
        // has never changed.
        if (Membership.Catalogue?.Entries.NewestMembers is not null)
            _members?.Schedule();
        await _disks.ReportAsync().ConfigureAwait(false);
        await _server.Source.SweepAsync().ConfigureAwait(false);
        return true;
    }

    private Task<bool> SendHeartbeatsAsync()
    {
        Context.Consensus.Tick();
        return Task.FromResult(true);
    }
}
