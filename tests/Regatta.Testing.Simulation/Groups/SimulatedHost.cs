using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Tables;
using Regatta.Tables.Disks;
using Regatta.Tables.Hosting;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;
using Regatta.Testing.Simulation.Scheduling;
using Regatta.Testing.Tables;
using Regatta.Transport;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>Takes the place of Raft and RocksDB for one run of one node.</summary>
internal sealed partial class SimulatedHost(
    Cluster cluster, long nodeId, Guid siteId, Machine machine, GroupHostOptions options, Action<AppliedEntry> applied) : IGroupHost
{
    private readonly Dictionary<long, SimulatedGroup> _groups = [];
    private readonly CancellationTokenSource _stopped = new();
    private readonly bool _isCopy = cluster.Disks[nodeId].IsCopy;

    public event Action<long>? LeaderChanged;

    public long NodeId => nodeId;

    public Guid SiteId => siteId;

    public bool LeadsFirstEpoch { get; init; }

    public Machine Machine => machine;

    public GroupHostOptions Options => options;

    public Action<AppliedEntry> Applied => applied;

    /// <summary>Gets the group's id and the command.</summary>
    public required Action<long, TableCommand> Proposed { get; init; }

    public Scheduler Scheduler => cluster.Scheduler;

    public Snapshots Snapshots => cluster.Snapshots;

    public Disk Disk { get; } = cluster.Disks[nodeId];

    public bool IsConnected =>
        !_stopped.IsCancellationRequested && (Nodes.Length == 1 || !(machine.IsPaused || cluster.Isolated.Contains(nodeId)));

    /// <summary>The consensus loop hangs with the disk. The node's connections and its other threads still work.</summary>
    public bool IsHung => Disk.HungSince is not null;

    public ISitePeerRpc PeerRpc => this;

    public ISiteMembership Membership => this;

    public ChangelogPins Pins { get; } = new(machine);

    public IReadOnlyCollection<long> GroupsOnDisk => [.. Disk.Tables.Keys];

    public Task<string> FatalFailure { get; } = new TaskCompletionSource<string>().Task;

    public IReadOnlyList<NodeDiskStatus> NodeDisks =>
        [.. Nodes.Select(
            node => DiskShortage is null ? new NodeDiskStatus(node, DiskLevel.Normal, 1L << 40) : new(node, DiskLevel.Full, 0))];

    public string? DiskShortage => cluster.DiskSpace == DiskSpace.Enough ? null : "all disks of the site are full";

    public TimeSpan CurrentRaftLoopPassDuration => (Scheduler.Now - Disk.HungSince) ?? TimeSpan.Zero;

    public bool IsLogSlow => false;

    public IReadOnlyList<ReplacedCopy> ReplacedCopies => [.. Disk.Quarantined.Keys];

    public TimeSpan GetCurrentApplyDuration(long groupId) =>
        (Scheduler.Now - _groups.GetValueOrDefault(groupId)?.StalledSince)
        ?? (Disk.HungDownloads.TryGetValue(groupId, out TimeSpan since) ? Scheduler.Now - since : TimeSpan.Zero);

    public void OnLeaderChanged(long groupId) => LeaderChanged?.Invoke(groupId);

    public IDisposable OpenReplacedCopy(ReplacedCopy replaced, out ITableReader table)
    {
        MemoryState state = Disk.Quarantined[replaced];
        table = new MemoryTableStore(state.Position.Incarnation) { State = state };
        return table.OpenView();
    }

    public async ValueTask<ITableGroup> StartAsync(GroupSpec spec, CancellationToken cancellationToken)
    {
        await UseDiskAsync(cancellationToken);
        if (_groups.TryGetValue(spec.GroupId, out SimulatedGroup? running))
        {
            // Older disks at the leader site can give a group's id to another table.
            running.Replica.Spec = spec;
            return running;
        }

        _specs[spec.GroupId] = spec;
        if (GetDamage(spec.GroupId) is { } damage && Disk.Damage[spec.GroupId] == TableDamage.Closed)
            throw new InvalidDataException(damage, new StorageCorruptionException(damage));
        Replica replica = new(this, spec);
        if (!cluster.Logs.TryGetValue(spec.GroupId, out SharedLog? log))
            log = cluster.Logs[spec.GroupId] = new SharedLog(Scheduler, Nodes.Length, replica.Applied.Index, replica.Applied.Term);
        SimulatedGroup group = _groups[spec.GroupId] = new SimulatedGroup(this, replica, log);
        log.Members.Add(group);
        log.Review();
        OnLeaderChanged(spec.GroupId);
        return group;
    }

    public bool CanServeLocalCopy(long groupId, bool requireFlushedLog) =>
        !_isCopy && Disk.Tables.GetValueOrDefault(groupId) is { Flushed.Position.Revision: > 0 and var flushed, HasGoneBack: false } table
        && (!requireFlushedLog || table.Logged.Position.Revision == flushed);

    public bool MustFetchBeforeStart(long groupId) => false;

    public Replica? FindRunning(long groupId) => _groups.GetValueOrDefault(groupId)?.Replica;

    public bool TryGet(long groupId, [NotNullWhen(true)] out ITableGroup? group) =>
        (group = _groups.GetValueOrDefault(groupId)) is not null;

    public async ValueTask DropAsync(long groupId, CancellationToken cancellationToken) =>
        await QuarantineAsync(groupId, epoch: 0, closedSpec: null, cancellationToken);

    public async ValueTask<string> QuarantineAsync(long groupId, long epoch, GroupSpec? closedSpec, CancellationToken cancellationToken)
    {
        if (_groups.Remove(groupId, out SimulatedGroup? group))
            group.Abort();
        await UseDiskAsync(cancellationToken);
        GroupSpec? spec = group?.Replica.Spec ?? (Disk.Damage.ContainsKey(groupId) ? null : closedSpec);
        MemoryState? state = group?.Replica.Store.State ?? Disk.Tables.GetValueOrDefault(groupId)?.Logged;
        if (epoch > 0 && spec is not null && state is { Position.Revision: > 0 and var last })
            Disk.Quarantine(groupId, state, new(spec.Name, 1, last, 0, machine.GetUtcNow()) { Epoch = epoch });
        Disk.Tables.Remove(groupId);
        Disk.Damage.Remove(groupId);
        if (!cluster.Disks.Values.Any(disk => disk.Tables.ContainsKey(groupId)))
            cluster.Logs.Remove(groupId);
        return $"quarantine/{groupId}";
    }

    public string? GetDiskRefusal(long groupId, TableCommand command) =>
        DiskShortage is { } shortage
            && _groups.GetValueOrDefault(groupId)?.Replica.Spec.GetWorstAllowedDiskLevel(command, 0) < DiskLevel.Full
            ? $"Disk space is short: {shortage}; nothing was written."
            : null;

    public Task<InstallCommand> StageUpstreamSnapshotAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, SnapshotPurpose purpose, CancellationToken cancellationToken) =>
        purpose == SnapshotPurpose.Content
            ? throw new SnapshotDeclinedException("A simulated table keeps its history.")
            : StageRemoteSnapshotAsync(groupId, remote, minRevision, sourceTable: null, cancellationToken);

    public Task DownloadHistoryAsync(long groupId, RemoteSnapshotRpc remote, long minRevision, CancellationToken cancellationToken) =>
        throw new NotSupportedException("A simulated table keeps its history.");

    public async Task<InstallCommand> StageRemoteSnapshotAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, Incarnation? sourceTable, CancellationToken cancellationToken)
    {
        ThrowUnlessSnapshotFits(_groups.GetValueOrDefault(groupId)?.Replica.Spec);
        MemoryState fetched = await Snapshots.FetchAsync(remote, minRevision, machine, cancellationToken);
        await UseDiskAsync(cancellationToken, () => Disk.HungDownloads.TryAdd(groupId, Scheduler.Now));
        AppliedState own = StateOf(groupId).Position;
        if (fetched.Position.Incarnation != (sourceTable ?? own.Incarnation))
            throw new InvalidDataException($"The snapshot is of the incarnation {fetched.Position.Incarnation}.");
        if (sourceTable is not null)
            return Snapshots.Stage(fetched.At(fetched.Position with { Incarnation = own.Incarnation, Epoch = default }));
        return (fetched.Position.Epoch, fetched.Position.Revision).CompareTo((own.Epoch, own.Revision)) > 0
            ? Snapshots.Stage(fetched)
            : throw new SnapshotUnavailableException(
                SnapshotRefusal.Behind,
                $"The snapshot is at revision {fetched.Position.Revision}, but the table is already at {own.Revision}.");
    }

    public async Task<ISnapshotFileSet> BuildSnapshotAsync(
        Incarnation incarnation, long revision, SiteEpoch epoch, HistoryBreak historyBreak,
        IAsyncEnumerable<IReadOnlyList<ImportedRecord>> pages, CancellationToken cancellationToken)
    {
        MemoryTableStore built = new(incarnation);
        ITableStore store = built;
        using ITableBatch batch = store.NewBatch();
        await foreach (var ((key, header, value), ttl) in pages.SelectMany(static page => page).WithCancellation(cancellationToken))
        {
            batch.Put(key.Span, header, value.Span);
            if (header.LeaseId != 0)
                batch.SetLease(header.LeaseId, ttl, grantIndex: 1);
        }
        ChainHash chain = new((ulong)Scheduler.Random.NextInt64());
        store.Write(batch, new AppliedState(1, 0, revision, incarnation, chain) { Epoch = epoch, Break = historyBreak });
        built.CompactChangelog(0);
        return Snapshots.FilesOf(built.State);
    }

    public async Task<ISnapshotFileSet> CheckpointTableAsync(long groupId, long minRevision, CancellationToken cancellationToken)
    {
        await UseDiskAsync(cancellationToken);
        return Snapshots.FilesOf(CheckpointOf(groupId));
    }

    public async ValueTask<ReadOnlyMemory<byte>> ServeSnapshotAsync(
        Guid clientId, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        await UseDiskAsync(cancellationToken);
        MemoryState state = (PeerMethod)call == PeerMethod.SnapshotOpen ? CheckpointOf(groupId) : StateOf(groupId);
        return await Snapshots.ServeAsync(state, call, request);
    }

    public async ValueTask DisposeAsync()
    {
        foreach (SimulatedGroup group in _groups.Values)
            await group.DisposeAsync();
        Crash();
    }

    /// <summary>From now on this run of the node affects neither its disk nor the other nodes.</summary>
    public void Crash()
    {
        _ = _stopped.CancelAsync();
        cluster.Hosts.Remove(nodeId);
        foreach (SimulatedGroup group in _groups.Values)
            group.Abort();
    }

    private void ThrowUnlessSnapshotFits(GroupSpec? spec)
    {
        if (cluster.DiskSpace == DiskSpace.Full && spec is { IgnoresFullDisk: false })
            throw new IOException($"A snapshot does not fit: {DiskShortage}.");
    }

    private MemoryState StateOf(long groupId) =>
        _groups.GetValueOrDefault(groupId)?.Replica.Store.State
            ?? throw new TableClosedException($"Group {groupId} does not run.");

    private async Task UseDiskAsync(CancellationToken cancellationToken, Action? onTablesHung = null)
    {
        do
        {
            if (Disk.AreTablesHung)
                onTablesHung?.Invoke();
            await Task.Delay(Scheduler.Milliseconds(2, 40) + Disk.ApplyDelay, machine, cancellationToken);
        }
        while ((IsHung || Disk.AreTablesHung) && !_stopped.IsCancellationRequested);
        if (_stopped.IsCancellationRequested)
            throw new TableClosedException("The node is stopping.");
    }
}
