using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Storage.Rocks;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Runs the periodic flushes, compactions and health checks of a node's Raft groups. A group with a recent commit or leader change is
/// called dirty, and is maintained frequently. Idle groups are maintained about once a minute. Thread-safe.
/// </summary>
internal sealed class GroupMaintenance : IAsyncDisposable
{
    /// <summary>
    /// Must be long enough for RocksDB to compact, and for the changelog to timestamp the new revision, which can take up to a minute.
    /// </summary>
    private static readonly TimeSpan ActivePeriodAfterWrite = TimeSpan.FromSeconds(62);

    private static readonly TimeSpan MaxIdleInterval = TimeSpan.FromMinutes(1);

    /// <summary>Maps each recently active group's id to the timestamp from which the group counts as idle.</summary>
    private readonly ConcurrentDictionary<long, long> _idleAtByGroup = new();
    private readonly GroupContext _context;
    private readonly GroupSet _groups;
    private readonly GroupLifecycle _lifecycle;
    private readonly IdleDownloads _downloads;
    private readonly TimeSpan _idleInterval;
    private readonly MemtableFlusher _memtableFlusher;
    private readonly BackgroundJob _maintenanceJob;
    private readonly BackgroundJob _memtableFlushJob;
    private readonly BackgroundJob _historyCheckJob;
    private object?[] _lastSeenPeerConnections = [];
    private long _lastIdlePassAt;

    public GroupMaintenance(
        GroupContext context, GroupHostOptions options, StorageEnvironment environment, GroupSet groups, GroupLifecycle lifecycle,
        IdleDownloads downloads)
    {
        (_context, _groups, _lifecycle, _downloads) = (context, groups, lifecycle, downloads);
        // Maintain idle groups often enough that changelog records outlive their maximum age by at most 10 %.
        _idleInterval = new[] { MaxIdleInterval, options.Changelog.Age / 10 ?? MaxIdleInterval }.Min();
        _lastIdlePassAt = context.Time.GetTimestamp();
        _memtableFlusher = new MemtableFlusher(environment, groups);
        ILogger logger = context.Loggers.CreateLogger<GroupMaintenance>();
        _maintenanceJob = new BackgroundJob(options.MaintenanceInterval, MaintainDirtyAsync, context.Time, logger);
        _memtableFlushJob =
            new BackgroundJob(options.MemtableCheckInterval, _ => _memtableFlusher.FlushUntilWithinLimitAsync(), context.Time, logger);
        _historyCheckJob =
            new BackgroundJob(options.Groups.HeartbeatInterval, _ => Task.FromResult(StartDueDivergenceChecks()), context.Time, logger);
    }

    /// <summary>Cheap enough to call on every commit.</summary>
    public void MarkDirty(long groupId)
    {
        _idleAtByGroup[groupId] =
            _context.Time.GetTimestamp() + (long)(ActivePeriodAfterWrite.TotalSeconds * _context.Time.TimestampFrequency);
        _maintenanceJob.Schedule();
        _memtableFlushJob.Schedule();
        if (!_context.Members.IsSingleNode)
            _historyCheckJob.Schedule();
    }

    /// <summary>
    /// Schedules maintenance for all groups, including idle ones, if it is due. It is due periodically and when a peer's connection
    /// changes. It is always due if disk space is low or the Raft engine needs polling. Call this every second, from one thread at a time.
    /// </summary>
    public void Tick()
    {
        long now = _context.Time.GetTimestamp();
        // A new connection can mean that the peer has restarted, possibly from an older copy of its data. Every group must then check again
        // that its state matches the Raft leader's.
        object?[] connections = [.. _context.Members.Peers.Select(static peer => peer.Connection)];
        bool isDue = _context.Time.GetElapsedTime(_lastIdlePassAt, now) >= _idleInterval
            || !connections.SequenceEqual(_lastSeenPeerConnections);
        if (!isDue && _context.Disk.Level == DiskLevel.Normal && !_context.Options.Engine.NeedsPolling)
            return;
        (_lastIdlePassAt, _lastSeenPeerConnections) = (now, connections);
        foreach (TableGroup group in _groups.Running)
            _idleAtByGroup.TryAdd(group.GroupId, now);
        _maintenanceJob.Schedule();
    }

    public async Task MaintainAsync(long groupId)
    {
        if (!_groups.TryGetSlot(groupId, out GroupSlot? slot) || slot.Group is not { } group)
            return;
        await group.Current.MaintainAsync().ConfigureAwait(false);
        if (group.Current.HasConsensusFailed)
            await _lifecycle.RestartBrokenAsync(slot).ConfigureAwait(false);
        _downloads.DeleteAbandoned(groupId, slot);
    }

    public Task FlushMemtablesAsync() => _memtableFlusher.FlushUntilWithinLimitAsync();

    /// <inheritdoc cref="MemtableFlusher.ThrottleAsync"/>
    public Task WaitForMemtableRoomAsync(long unflushedBytes) => _memtableFlusher.ThrottleAsync(unflushedBytes, _context.Time);

    public async ValueTask DisposeAsync()
    {
        await _maintenanceJob.DisposeAsync().ConfigureAwait(false);
        await _memtableFlushJob.DisposeAsync().ConfigureAwait(false);
        await _historyCheckJob.DisposeAsync().ConfigureAwait(false);
    }

    private async Task<bool> MaintainDirtyAsync(CancellationToken cancellationToken)
    {
        // Check memtable usage here too, because applying a backlog of entries fills memtables without any new commit.
        _memtableFlushJob.Schedule();
        // Maintain the groups one by one, because parallel flushes would only compete for the disk.
        foreach (KeyValuePair<long, long> dirty in _idleAtByGroup)
        {
            cancellationToken.ThrowIfCancellationRequested();
            await MaintainAsync(dirty.Key).ConfigureAwait(false);
            long now = _context.Time.GetTimestamp();
            TableGroup? group = _groups.Find(dirty.Key);
            // Remove the group from _idleAtByGroup once it is idle and has no divergence check pending. TryRemove also compares the
            // timestamp, so the group stays if a concurrent write has marked it dirty again.
            if (group?.CheckDivergenceIfDue(now) == true)
                _historyCheckJob.Schedule();
            else if (group is null || (now >= dirty.Value && !group.IsApplyWaitingForSnapshot))
                _idleAtByGroup.TryRemove(dirty);
        }

        return !_idleAtByGroup.IsEmpty;
    }

    /// <returns>True if any group still needs a check.</returns>
    private bool StartDueDivergenceChecks()
    {
        long now = _context.Time.GetTimestamp();
        bool isPending = false;
        foreach ((long groupId, _) in _idleAtByGroup)
            isPending |= _groups.Find(groupId)?.CheckDivergenceIfDue(now) ?? false;
        return isPending;
    }
}
