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
    private readonly SnapshotServer _snapshotServer;
    private readonly SnapshotFetchLimiter _fetchLimiter;
    private readonly SnapshotStaging _staging;
    private readonly SnapshotCatchUp _catchUp;
    private readonly DiskSpaceWatch _diskWatch;
    private readonly PositionSync _positionSync;
    private readonly BackgroundJob _tickJob;
    private readonly BackgroundJob? _membershipJob;
    private readonly BackgroundJob? _heartbeatJob;
    private readonly CancellationTokenRegistration _failStopRegistration;
    private int _disposed;

    private GroupHost(
        NodeDirectory directory, GroupHostOptions options, StorageEnvironment environment, GroupContext baseContext, SiteNetwork? network,
        LogRepair logRepair)
    {
        (_directory, _environment, _network, _logRepair) = (directory, environment, network, logRepair);
        GroupContext context = Context = baseContext with
        {
            GetSiteId = () => directory.Identity.SiteId,
            RequestSnapshot = OnSnapshotNeeded,
            OnHistoryVerified = OnHistoryVerified,
            OnCommitOrMemberChange = OnCommitOrMemberChange,
            WaitForMemtableRoom = unflushedBytes => Maintenance!.WaitForMemtableRoomAsync(unflushedBytes),
            OnLeaderChanged = OnLeaderChanged,
        };
        PeerRpc = network ?? (ISitePeerRpc)new SingleNodeSite(context.NodeId);
        Membership = new SiteMembership(context, network, () => directory.Identity.StoreId, Groups);
        _lifecycle = new GroupLifecycle(directory, options, environment, context, Groups, Membership, network, _stopping.Token);
        _snapshotServer = new SnapshotServer(
            context, Groups, new CompactedSnapshotFactory(context, environment, _stopping.Token), options.SnapshotBytesPerSecond);
        _fetchLimiter = new SnapshotFetchLimiter(context, options.Site?.MaxSnapshotFetches ?? 1);
        _staging = new SnapshotStaging(directory, environment, context, Groups, _fetchLimiter, _stopping.Token);
        _catchUp = new SnapshotCatchUp(directory, context, Groups, _lifecycle, _fetchLimiter, _staging, _stopping.Token);
        Repairs = new GroupRepairs(directory, environment, context, Groups, _lifecycle, _fetchLimiter);
        IdleDownloads downloads = new(directory, _catchUp);
        Purges = new GroupPurges(directory, context, Groups, _snapshotServer.Source, downloads);
        _diskWatch = new DiskSpaceWatch(context, Groups, options.DiskCheckInterval, directory.Root);
        Maintenance = new GroupMaintenance(context, options, environment, Groups, _lifecycle, downloads);
        PositionFile commitIndexes = context.Log.CommitIndexes;
        _positionSync = new PositionSync(context, network is null ? [commitIndexes] : [commitIndexes, network.PeerPositions]);
        ILogger logger = context.Loggers.CreateLogger<GroupHost>();
        _tickJob = new BackgroundJob(TickInterval, _ => TickAsync(), context.Time, logger);
        if (network is not null)
        {
            TimeSpan interval = options.Groups.HeartbeatInterval;
            _membershipJob = new BackgroundJob(
                interval, new MembershipReconciler(context, Membership, network, Groups).ReconcileAndCheckPendingAsync, context.Time,
                logger);
            if (options.Groups.Engine.NeedsPolling)
                _heartbeatJob = new BackgroundJob(interval, _ => SendHeartbeatsAsync(), context.Time, logger);
        }

        _failStopRegistration = context.FailStop.FailureToken.UnsafeRegister(_ => _lifecycle.AbortAll(), null);
        _tickJob.Schedule();
        _heartbeatJob?.Schedule();
    }

    public event Action<long>? LeaderChanged;

    public ISitePeerRpc PeerRpc { get; }

    public SiteMembership Membership { get; }

    ISiteMembership IGroupHost.Membership => Membership;

    public ChangelogPins Pins => _lifecycle.Pins;

    public IGroupPurges Purges { get; }

    public IGroupRepairs Repairs { get; }

    public IReadOnlyCollection<long> GroupsOnDisk => _lifecycle.GroupsOnDisk;

    public Task<string> FatalFailure => Context.FailStop.Failure;

    public IReadOnlyList<NodeDiskStatus> NodeDisks => Context.Disks.Nodes;

    public string? DiskShortage => Context.Disks.DescribeShortage(usesReserve: false);

    public TimeSpan CurrentRaftLoopPassDuration => Context.Log.CurrentPassDuration;

    public bool IsLogSlow => Context.Log.IsSyncSlow;

    public IReadOnlyList<ReplacedCopy> ReplacedCopies => ReplacedHistory.ListAll(_directory);

    /// <summary>Exposed so that tests can simulate a crash of the node.</summary>
    internal GroupContext Context { get; }

    internal GroupSet Groups { get; } = new();

    internal GroupMaintenance Maintenance { get; }

    internal RollbackCheck? RollbackCheck => _network?.RollbackCheck;

    public TimeSpan GetCurrentApplyDuration(long groupId)
    {
        if (Groups.TryGetSlot(groupId, out GroupSlot? slot) && slot.Group is { } group)
            return TimeSpan.FromTicks(Math.Max(group.Current.CurrentApplyDuration.Ticks, slot.StagingDiskTimer.Overdue.Ticks));
        return TimeSpan.Zero;
    }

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
        while (true)
        {
            GroupHost host = await OpenAndJoinAsync(dir, options, loggers, time, cancellationToken).ConfigureAwait(false);
            if (host.RollbackCheck is not { HasFoundRollback: true })
                return host;
            // The next pass handles the directory like any copy, which gives the disk a new id.
            await host.DisposeAsync().ConfigureAwait(false);
            dir.MarkAsRolledBack();
        }
    }

    private static async Task<GroupHost> OpenAndJoinAsync(
        NodeDirectory dir, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken cancellationToken)
    {
        FailStop failStop = new();
        StorageEnvironment? environment = null;
        GroupHost? host = null;
        RaftEventTrace? trace = null;
        try
        {
            if (!dir.IsOriginal && dir.IdentityLoss is null)
                await CopiedDirectoryStartup.KeepOrDiscardAsync(dir, options, loggers, time, cancellationToken).ConfigureAwait(false);
            environment = new StorageEnvironment(options.Storage, time) { GetWriteVersion = () => dir.Identity.FormatVersion };
            trace = options.RaftTraceDirectory is { } path
                ? RaftEventTrace.Open(path, dir.Identity.NodeId, options.Site?.Members.Count ?? 1)
                : null;
            LogRepair logRepair = new(dir, options, loggers, time);
            RaftLogStore log = await Task
                .Run(() => logRepair.OpenAsync(failStop, trace, environment, cancellationToken), CancellationToken.None)
                .ConfigureAwait(false);
            // The log has allocated its files, and another program may have filled the disk meanwhile.
            DiskReserveFile.ReleaseForStart(dir.Root);
            DiskSpaceMonitor disk = new(options.LowWaterBytes, () => FreeSpace.BytesAvailable(dir.Root));
            disk.RefreshLevel();
            SiteNetwork? network =
                options.Site is { } site ? new SiteNetwork(dir, site, options.Groups.Engine, options.Progress, loggers, time) : null;
            SiteMembers members = network?.Members ?? SiteMembers.SingleNode(dir.Identity.NodeId);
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

    public IDisposable OpenReplacedCopy(ReplacedCopy replaced, out ITableReader table)
    {
        TableStore store = TableStore.Open(replaced.FilesPath, TableStore.ReadFlushed(replaced.FilesPath).Incarnation, _environment);
        table = store;
        return store;
    }

    public ValueTask<ITableGroup> StartAsync(GroupSpec spec, CancellationToken cancellationToken) =>
        _lifecycle.StartAsync(spec, cancellationToken);

    public bool CanServeLocalCopy(long groupId, bool requireFlushedLog) => _lifecycle.CanServeLocalCopy(groupId, requireFlushedLog);

    public bool MustFetchBeforeStart(long groupId) => _lifecycle.MustFetchBeforeStart(groupId);

    public bool TryGet(long groupId, [NotNullWhen(true)] out ITableGroup? group)
    {
        group = Groups.TryGetSlot(groupId, out GroupSlot? slot) ? slot.Group : null;
        return group is not null;
    }

    public ValueTask DropAsync(long groupId, CancellationToken cancellationToken) => _lifecycle.DropAsync(groupId, cancellationToken);

    public ValueTask<string> QuarantineAsync(long groupId, long epoch, GroupSpec? closedSpec, CancellationToken cancellationToken) =>
        _lifecycle.QuarantineAsync(groupId, epoch, closedSpec, cancellationToken);

    public Task<InstallCommand> StageRemoteSnapshotAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, Incarnation? sourceTable, CancellationToken cancellationToken) =>
        _staging.StageAsync(groupId, remote, new StagingRequest(minRevision) { SourceTable = sourceTable }, cancellationToken);

    public Task<InstallCommand> StageFilesAsync(
        long groupId, ISnapshotFileSet files, long minRevision, Incarnation? sourceTable, CancellationToken cancellationToken) =>
        _staging.StageAsync(
            groupId, new ExternalSnapshotServer(files.Manifest, files.ReadAsync).HandleAsync,
            new StagingRequest(minRevision) { SourceTable = sourceTable, Built = files as BuiltSnapshot }, cancellationToken);

    public Task<InstallCommand> StageUpstreamSnapshotAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, SnapshotPurpose purpose, CancellationToken cancellationToken) =>
        _staging.StageAsync(groupId, remote, new StagingRequest(minRevision) { Purpose = purpose }, cancellationToken);

    public Task DownloadHistoryAsync(long groupId, RemoteSnapshotRpc remote, long minRevision, CancellationToken cancellationToken) =>
        _staging.DownloadAsync(groupId, remote, new StagingRequest(minRevision) { Purpose = SnapshotPurpose.History }, cancellationToken);

    public string? GetDiskRefusal(long groupId, TableCommand command) => Groups.Find(groupId)?.GetDiskRefusal(command);

    public Task<ISnapshotFileSet> BuildSnapshotAsync(
        Incarnation incarnation, long revision, SiteEpoch epoch, HistoryBreak historyBreak,
        IAsyncEnumerable<IReadOnlyList<ImportedRecord>> pages, CancellationToken cancellationToken) => BuiltSnapshot.BuildAsync(
            _directory.ScratchPath, incarnation, revision, epoch, historyBreak,
            pages.Select(RequireDiskSpace), _environment, cancellationToken);

    private IReadOnlyList<ImportedRecord> RequireDiskSpace(IReadOnlyList<ImportedRecord> page)
    {
        if (DiskShortage is { } shortage)
            throw new IOException($"not enough disk space for the table's files: {shortage}");
        return page;
    }

    public Task<ISnapshotFileSet> CheckpointTableAsync(long groupId, long minRevision, CancellationToken cancellationToken) =>
        _snapshotServer.CheckpointTableAsync(groupId, minRevision, cancellationToken);

    public ValueTask<ReadOnlyMemory<byte>> ServeSnapshotAsync(
        Guid clientId, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        _snapshotServer.ServeSnapshotAsync(clientId, groupId, call, request, cancellationToken);

    public async ValueTask DisposeAsync()
    {
        if (Interlocked.Exchange(ref _disposed, 1) != 0)
            return;
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _tickJob.DisposeAsync().ConfigureAwait(false);
        if (_membershipJob is not null)
            await _membershipJob.DisposeAsync().ConfigureAwait(false);
        await _diskWatch.DisposeAsync().ConfigureAwait(false);
        await Maintenance.DisposeAsync().ConfigureAwait(false);
        await _catchUp.DrainAsync().ConfigureAwait(false);
        await _staging.DrainAsync().ConfigureAwait(false);
        // Heartbeats continue until the leaderships are transferred, so that no node starts an election.
        await _lifecycle.TransferLeadershipAsync().ConfigureAwait(false);
        if (_heartbeatJob is not null)
            await _heartbeatJob.DisposeAsync().ConfigureAwait(false);
        await _lifecycle.StopAllAsync().ConfigureAwait(false);
        await _positionSync.DisposeAsync().ConfigureAwait(false);
        if (_network is not null)
            await _network.DisposeAsync().ConfigureAwait(false);
        await _snapshotServer.DisposeAsync().ConfigureAwait(false);
        await _failStopRegistration.DisposeAsync().ConfigureAwait(false);
        Context.Log.Dispose();
        Context.Log.Trace?.Dispose();
        _environment.Dispose();
        Context.FailStop.Dispose();
        _fetchLimiter.Dispose();
        _stopping.Dispose();
    }

    private Task JoinSiteAsync(CancellationToken cancellationToken) =>
        _network?.StartAsync(
            new GroupRequestRouter(Context, Groups, Membership, _staging), _snapshotServer.Source, Context.Log, Context.Options,
            cancellationToken)
        ?? Task.CompletedTask;

    private void OnSnapshotNeeded(SnapshotCatchUpRequest request) => _catchUp.Start(request);

    private void OnHistoryVerified(long groupId)
    {
        if (!Groups.TryGetSlot(groupId, out GroupSlot? slot) || slot.Storage is not { } storage)
            return;
        slot.DivergedCopyReplacement = null;
        DivergenceMarker.Clear(storage.Directory);
    }

    private void OnCommitOrMemberChange(long groupId)
    {
        Maintenance.MarkDirty(groupId);
        _diskWatch.OnWrite();
        _membershipJob?.Schedule();
    }

    private void OnLeaderChanged(long groupId)
    {
        if (Groups.Find(groupId) is { LeaderNodeId: not 0 })
            RollbackCheck?.OnLeaderFound();
        OnCommitOrMemberChange(groupId);
        LeaderChanged?.Invoke(groupId);
    }

    private async Task<bool> TickAsync()
    {
        if (Context.Log.GetBackgroundError() is { } error)
            Context.FailStop.Trigger(error);
        if (_directory.Identity.FormatVersion >= StorageVersion.SeparateValues)
            Context.Log.SeparateLargeEntries();
        if (Context.Log.Damage is { } damage)
            _logRepair.OnDamage(damage, PeerRpc, Context.FailStop);
        if (RollbackCheck is { HasFoundRollback: true } && Context.FailStop.Cause is null)
        {
            Context.FailStop.Trigger("This node's disk has gone back to an older state. Start the node again: it then recovers.");
            _directory.MarkAsRolledBack();
        }

        Maintenance.Tick();
        // Poll for membership changes, because a follower can receive one without an event being raised. Skip this if the site's membership
        // has never changed.
        if (Membership.Catalogue?.Log.LatestMembers is not null)
            _membershipJob?.Schedule();
        await Task.WhenAll(_diskWatch.ReportToPeersAsync(), RollbackCheck?.ReportAsync() ?? Task.CompletedTask).ConfigureAwait(false);
        await _snapshotServer.Source.DeleteIdleSnapshotsAsync().ConfigureAwait(false);
        return true;
    }

    private Task<bool> SendHeartbeatsAsync()
    {
        Context.Consensus.Tick();
        return Task.FromResult(true);
    }
}
