using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using Microsoft.Extensions.Logging;
using Regatta.RaftLog;
using Regatta.Storage;

namespace Regatta.Tables;

/// <summary>All groups of one node, over one log and one storage environment.</summary>
public sealed partial class GroupHost : IGroupHost
{
    /// <summary>Groups that are stopped in parallel. Each may flush.</summary>
    private const int StopParallelism = 8;

    private readonly NodeDirectory _directory;
    private readonly GroupHostOptions _options;
    private readonly GroupContext _context;
    private readonly StorageEnvironment _environment;
    private readonly ILogger _logger;
    private readonly SiteNetwork? _network;
    private readonly SnapshotSource _source;
    private readonly ConcurrentDictionary<long, GroupSlot> _slots = new();
    private readonly ConcurrentDictionary<long, byte> _onDisk = new();
    private readonly CancellationTokenSource _stopping = new();
    private readonly CancellationTokenRegistration _onFailure;
    private readonly MemtableFlusher _memory;
    private readonly Task _diskLoops;
    private readonly Task _maintenanceLoop;
    private readonly Task _memoryLoop;
    private readonly Task _membersLoop;
    private readonly CancellationTokenSource _silent = new();
    private readonly Task _heartbeatLoop;
    private int _disposed;

    private GroupHost(NodeDirectory directory, GroupHostOptions options, StorageEnvironment environment, GroupContext context, SiteNetwork? network)
    {
        _directory = directory;
        _options = options;
        _environment = environment;
        _network = network;
        Site = network ?? (ISiteLink)new SingleNodeSite(context.NodeId);
        _context = context with { NeedSnapshot = NeedSnapshot, Site = () => directory.Identity.Site, LeaderChanged = id => LeaderChanged?.Invoke(id) };
        Membership = new SiteMembership(_context, network, () => directory.Identity.Store, RunningGroups);
        _logger = context.Loggers.CreateLogger<GroupHost>();
        _fetches = new SemaphoreSlim(options.Site?.SnapshotFetches ?? 1);
        _source = new SnapshotSource(
            directory.ScratchPath,
            Origin,
            new SnapshotSourceOptions { BytesPerSecond = options.SnapshotBytesPerSecond },
            context.Time,
            context.Loggers.CreateLogger<SnapshotSource>());
        foreach (long group in context.Log.Groups().Concat(Numbers(directory.TablesPath)).Concat(Numbers(directory.SnapshotsPath)))
            _onDisk.TryAdd(group, 0);
        _onFailure = context.FailStop.Token.UnsafeRegister(static host => ((GroupHost)host!).AbortAll(), this);
        _diskLoops = WatchDisksAsync();
        _maintenanceLoop = RunAsync(options.MaintenanceInterval, MaintainAsync, _stopping.Token);
        _memory = new MemtableFlusher(environment, RunningGroups);
        _memoryLoop = RunAsync(options.MemoryInterval, FlushMemtablesAsync, _stopping.Token);
        _membersLoop = network is null ? Task.CompletedTask : RunAsync(options.Groups.HeartbeatInterval, ChangeMembersAsync, _stopping.Token);
        _heartbeatLoop = network is null ? Task.CompletedTask : RunAsync(options.Groups.HeartbeatInterval, SendHeartbeatsAsync, _silent.Token);
    }

    public event Action<long>? LeaderChanged;

    public ISiteLink Site { get; }

    public SiteMembership Membership { get; }

    public IReadOnlyCollection<long> OnDisk => [.. _onDisk.Keys.Order()];

    public IReadOnlyList<ReplacedState> Replaced => ReplacedHistory.All(_directory);

    public TableStore OpenReplaced(ReplacedState replaced) => TableStore.Open(replaced.Path, TableStore.ReadFlushed(replaced.Path).Incarnation, _environment);

    /// <summary>Shared by all groups; tests crash a node with it.</summary>
    internal GroupContext Context => _context;

    public Task<string> Failure => _context.FailStop.Failure;

    /// <summary>
    /// Opens the log and, in a site of several nodes, the connections to the others. Returns when the node belongs to a site. The caller
    /// starts the groups afterwards. The caller keeps the ownership of the directory.
    /// </summary>
    /// <exception cref="InvalidDataException">The log is damaged; the message names it and says what to do.</exception>
    /// <exception cref="IOException">The log cannot be opened, or the node cannot listen on its address for other nodes.</exception>
    /// <exception cref="OperationCanceledException">The node does not belong to a site yet.</exception>
    public static async Task<GroupHost> OpenAsync(
        NodeDirectory dir, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken cancellationToken = default)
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
            RaftLogStore log = await Task.Run(() => RaftLogStore.Open(dir.LogPath, options.Log, failStop, beforeWrite: null, trace), CancellationToken.None).ConfigureAwait(false);
            DiskSpaceMonitor disk = new(options.LowWaterBytes, () => FreeSpace.BytesAvailable(dir.Root));
            disk.Measure();
            SiteNetwork? network = options.Site is { } site ? new SiteNetwork(dir, site, options.Groups.Engine, options.Progress, loggers, time) : null;
            SiteMembers members = network?.Members ?? SiteMembers.Alone(dir.Identity.NodeId);
            GroupContext context = new(dir.Identity.NodeId, members, log, dir.ScratchPath, failStop, disk, options.Groups, loggers, time);
            host = new GroupHost(dir, options, environment, context, network);
            if (network is not null)
                await network.StartAsync(host, host._source, log, options.Groups, cancellationToken).ConfigureAwait(false);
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

    public async ValueTask<ITableGroup> StartAsync(GroupSpec spec, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(spec);
        ArgumentOutOfRangeException.ThrowIfLessThan(spec.GroupId, 1, nameof(spec));
        GroupSlot slot = _slots.GetOrAdd(spec.GroupId, static _ => new GroupSlot());
        await slot.Lock.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            ObjectDisposedException.ThrowIf(Volatile.Read(ref _disposed) != 0, this);
            if (slot.Group is { } running)
                return running;
            slot.BeginStaging();
            // From here on the group may have files on disk, even if the start fails.
            _onDisk.TryAdd(spec.GroupId, 0);
            // On the thread pool: opening reads and checks the group's whole log, and many groups are opened in parallel.
            slot.Group = new HostedGroup(await Task.Run(() => OpenGroupAsync(slot, spec, cancellationToken), cancellationToken).ConfigureAwait(false));
            AbortIfFailed(slot.Group);
            LeaderChanged?.Invoke(spec.GroupId);
            return slot.Group;
        }
        catch (StorageCorruptionException e)
        {
            throw new InvalidDataException(e.Message, e);
        }
        finally
        {
            slot.Lock.Release();
        }
    }

    public bool TryGet(long groupId, [NotNullWhen(true)] out ITableGroup? group)
    {
        group = _slots.TryGetValue(groupId, out GroupSlot? slot) ? slot.Group : null;
        return group is not null;
    }

    /// <inheritdoc/>
    /// <remarks>
    /// Deletes the log first (one synced write), then the state's directory (one rename). A crash in between leaves a state without a log, which
    /// can never be opened: a state with applied entries is refused without its log. In the reverse order, a log that was never compacted
    /// would recreate the deleted table.
    /// </remarks>
    public async ValueTask DropAsync(long groupId, CancellationToken cancellationToken)
    {
        GroupSlot slot = _slots.GetOrAdd(groupId, static _ => new GroupSlot());
        await slot.Lock.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            if (slot.Group is { } running)
            {
                slot.Group = null;
                await running.Current.DiscardAsync().ConfigureAwait(false);
            }

            await _context.Log.DropAsync(groupId).ConfigureAwait(false);
            await EndStagingAsync(slot, () => Remove(groupId)).ConfigureAwait(false);
            _onDisk.TryRemove(groupId, out _);
            LogDropped(groupId);
        }
        finally
        {
            slot.Lock.Release();
        }
    }

    public async ValueTask<string> QuarantineAsync(long groupId, long epoch, CancellationToken cancellationToken)
    {
        GroupSlot slot = _slots.GetOrAdd(groupId, static _ => new GroupSlot());
        await slot.Lock.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            if (slot.Group is { } running)
            {
                slot.Group = null;
                await running.DisposeAsync().ConfigureAwait(false);
                if (epoch > 0 && slot.State is { Store.Revision: > 0 and var last } state)
                    new ReplacedHistory(slot.Spec!.Name, 1, last, 0, _context.Time.GetUtcNow()) { Epoch = epoch }.Write(state.Directory);
            }

            string target = await Task.Run(() => GroupQuarantine.MoveAsync(_directory, _context.Log, groupId), CancellationToken.None).ConfigureAwait(false);
            // Partly fetched snapshots. Other nodes have the originals.
            SnapshotPaths.RemoveAll(_directory, groupId);
            _onDisk.TryRemove(groupId, out _);
            return target;
        }
        finally
        {
            slot.Lock.Release();
        }
    }

    public async ValueTask DisposeAsync()
    {
        if (Interlocked.Exchange(ref _disposed, 1) != 0)
            return;
        await _stopping.CancelAsync().ConfigureAwait(false);
        await Task.WhenAll(_diskLoops, _maintenanceLoop, _memoryLoop, _membersLoop).ConfigureAwait(false);
        await Task.WhenAll(_catchingUp.Values).ConfigureAwait(false);
        await Task.WhenAll(_staging.Values).ConfigureAwait(false);
        // Heartbeats continue until the leaderships are transferred, so that no node starts an election.
        await TransferLeadershipAsync().ConfigureAwait(false);
        await _silent.CancelAsync().ConfigureAwait(false);
        await _heartbeatLoop.ConfigureAwait(false);
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = StopParallelism };
        await Parallel.ForEachAsync(_slots, parallel, async (pair, _) => await StopAsync(pair.Value).ConfigureAwait(false)).ConfigureAwait(false);
        if (_network is not null)
            await _network.DisposeAsync().ConfigureAwait(false);
        await _source.DisposeAsync().ConfigureAwait(false);
        await _onFailure.DisposeAsync().ConfigureAwait(false);
        _context.Log.Dispose();
        _context.Log.Trace?.Dispose();
        _environment.Dispose();
        _context.FailStop.Dispose();
        _fetches.Dispose();
        _stopping.Dispose();
        _silent.Dispose();
    }

    private void Remove(long groupId)
    {
        _directory.States(groupId).Drop();
        SnapshotPaths.RemoveAll(_directory, groupId);
    }

    /// <summary>Ids of the groups that have a directory there.</summary>
    private static IEnumerable<long> Numbers(string path)
    {
        if (!Directory.Exists(path))
            yield break;
        foreach (string directory in Directory.EnumerateDirectories(path))
        {
            if (long.TryParse(Path.GetFileNameWithoutExtension(directory), NumberStyles.None, CultureInfo.InvariantCulture, out long group))
                yield return group;
        }
    }

    private static async Task StopAsync(GroupSlot slot)
    {
        await slot.Lock.WaitAsync().ConfigureAwait(false);
        try
        {
            if (slot.Group is { } group)
                await group.DisposeAsync().ConfigureAwait(false);
        }
        finally
        {
            slot.Lock.Release();
        }
    }

    private void AbortAll()
    {
        string cause = _context.FailStop.Cause ?? "";
        LogFailStop(cause);
        foreach (GroupSlot slot in _slots.Values)
            slot.Group?.Current.Abort(cause);
    }

    /// <summary>Aborts a group that was opened while AbortAll ran.</summary>
    private void AbortIfFailed(HostedGroup group)
    {
        if (_context.FailStop.Cause is { } cause)
            group.Current.Abort(cause);
    }

    [LoggerMessage(Level = LogLevel.Critical, Message = "Node must stop: {Cause}")]
    private partial void LogFailStop(string cause);

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group} deleted with its log and state")]
    private partial void LogDropped(long group);

    /// <summary>The state of one group id. Its lock serializes starts, drops, restarts and stops of the group.</summary>
    private sealed class GroupSlot
    {
        private volatile HostedGroup? _group;

        public SemaphoreSlim Lock { get; } = new(1);

        public HostedGroup? Group
        {
            get => _group;
            set => _group = value;
        }

        /// <summary>The specification of the started group.</summary>
        public GroupSpec? Spec { get; set; }

        /// <summary>State of the group. Stays open while the group is restarted.</summary>
        public StoredGroupState? State { get; set; }

        /// <summary>Held while a staged snapshot is fetched.</summary>
        public SemaphoreSlim Staging { get; } = new(1);

        /// <summary>Held while a snapshot is fetched from the group's leader.</summary>
        public SemaphoreSlim Fetching { get; } = new(1);

        /// <summary>Timestamp since when a state of another history is being replaced; null if none is.</summary>
        public long? OtherHistorySince { get; set; }

        /// <summary>Cancelled when the group is dropped, to end its fetches.</summary>
        public CancellationTokenSource Dropped { get; private set; } = new();

        /// <summary>Prepares the slot for a start, perhaps after a drop.</summary>
        public void BeginStaging()
        {
            if (Dropped.IsCancellationRequested)
                Dropped = new CancellationTokenSource();
        }
    }
}
