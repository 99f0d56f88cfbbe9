using System.Collections.Concurrent;
using System.Globalization;
using System.Runtime.ExceptionServices;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Log;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>Thread-safe.</summary>
/// <param name="network">The connections to the other nodes; null in a single-node site.</param>
internal sealed partial class GroupLifecycle(
    NodeDirectory directory, GroupHostOptions options, StorageEnvironment environment, GroupContext context, GroupSet groups,
    SiteMembership membership, SiteNetwork? network, CancellationToken stopping)
{
    /// <summary>Limited, because stopping a group can involve a flush.</summary>
    private const int StopParallelism = 8;

    /// <summary>A flush only shortens the next start. On a slow disk, hundreds of them would take longer than a node may to stop.</summary>
    private static readonly TimeSpan FlushTimeAtStop = TimeSpan.FromSeconds(5);

    private static readonly TimeSpan LeaderTransferTimeout = TimeSpan.FromSeconds(3);

    private readonly ILogger _logger = context.Loggers.CreateLogger<GroupLifecycle>();
    private readonly ConcurrentDictionary<long, byte> _groupsOnDisk = new(
        context.Log.ListGroups().Union(ListGroupIds(directory.TablesPath)).Union(ListGroupIds(directory.SnapshotsPath))
            .Select(static group => KeyValuePair.Create(group, (byte)0)));

    /// <inheritdoc cref="Repairs.IGroupRepairs.DamageFound"/>
    public event Action? DamageFound;

    /// <inheritdoc cref="IGroupHost.Pins"/>
    public ChangelogPins Pins { get; } = new(context.Time);

    /// <inheritdoc cref="IGroupHost.GroupsOnDisk"/>
    public IReadOnlyCollection<long> GroupsOnDisk => [.. _groupsOnDisk.Keys.Order()];

    /// <inheritdoc cref="IGroupHost.StartAsync"/>
    public async ValueTask<ITableGroup> StartAsync(GroupSpec spec, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(spec);
        ArgumentOutOfRangeException.ThrowIfLessThan(spec.GroupId, 1, nameof(spec));
        GroupSlot slot = await groups.LockAsync(spec.GroupId, cancellationToken).ConfigureAwait(false);
        using SemaphoreScope held = new(slot.LifecycleLock);
        try
        {
            if (stopping.IsCancellationRequested)
                throw new TableClosedException("The node is stopping.");
            if (slot.Group is { } group)
                return group;
            // From here on the group may have files on disk, even if the start fails.
            _groupsOnDisk.TryAdd(spec.GroupId, 0);
            // Use the thread pool, because opening a group reads and checks its whole log, and many groups are opened in parallel.
            slot.Group = new RestartableGroup(
                await Task.Run(() => OpenGroupAsync(slot, spec, cancellationToken), cancellationToken).ConfigureAwait(false));
            slot.OpenFailure = null;
            AbortIfNodeFailed(slot.Group);
            context.OnLeaderChanged(spec.GroupId);
            return slot.Group;
        }
        catch (StorageCorruptionException e)
        {
            (slot.Spec, slot.OpenFailure) = (spec, e.Message);
            throw new InvalidDataException(e.Message, e);
        }
    }

    /// <inheritdoc cref="IGroupHost.CanServeLocalCopy"/>
    public bool CanServeLocalCopy(long groupId, bool requireFlushedLog)
    {
        try
        {
            if (directory.IsCopy || ReadCurrentCopyId(groupId) is not { } copyId)
                return false;
            string copyPath = directory.GetTableCopies(groupId).PathOf(copyId);
            if (DivergenceMarker.ExistsIn(copyPath))
                return false;
            AppliedState flushed = TableStore.ReadFlushed(copyPath);
            if (FindFirstWrite(groupId, after: flushed.Index) is not { } unflushedWrite)
                return flushed.Revision > 0;
            if (requireFlushedLog)
                return false;
            if (context.Members.IsSingleNode)
                return flushed.Revision > 0;
            // Without a stored commit index, the node cannot know whether it has served that write.
            if (context.Log.CommitIndexes.Find(groupId) is not { } commit)
                return false;
            return flushed.Revision > 0 || unflushedWrite <= commit.Position;
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            // The table or its log is damaged. Starting the group will report the error.
            return false;
        }
    }

    /// <inheritdoc cref="IGroupHost.MustFetchBeforeStart"/>
    public bool MustFetchBeforeStart(long groupId) =>
        directory.Identity.State == NodeState.RecoveringLostDisk
        && !directory.GetTableCopies(groupId).Contains(ReadCurrentCopyId(groupId) ?? TableCopyStore.InitialCopyId);

    /// <inheritdoc cref="IGroupHost.DropAsync"/>
    /// <remarks>
    /// The Raft log is deleted before the table's database, and each step is atomic. A crash in between is safe, because a database with
    /// applied entries cannot be opened without its log. In the reverse order, replaying a leftover log could bring the deleted table back.
    /// </remarks>
    public async ValueTask DropAsync(long groupId, CancellationToken cancellationToken)
    {
        GroupSlot slot = await groups.LockAsync(groupId, cancellationToken).ConfigureAwait(false);
        try
        {
            if (slot.Group is { } group)
            {
                slot.Group = null;
                await group.Current.StopWithoutFlushAsync().ConfigureAwait(false);
            }

            slot.OpenFailure = null;
            await context.Log.DropAsync(groupId).ConfigureAwait(false);
            await slot.CancelFetchesAndRunAsync(() => DeleteFiles(groupId)).ConfigureAwait(false);
            _groupsOnDisk.TryRemove(groupId, out _);
            LogDropped(groupId);
        }
        finally
        {
            groups.Remove(groupId);
            slot.LifecycleLock.Release();
        }
    }

    /// <inheritdoc cref="IGroupHost.QuarantineAsync"/>
    public async ValueTask<string> QuarantineAsync(long groupId, long epoch, GroupSpec? closedSpec, CancellationToken cancellationToken)
    {
        GroupSlot slot = await groups.LockAsync(groupId, cancellationToken).ConfigureAwait(false);
        using SemaphoreScope held = new(slot.LifecycleLock);
        if (slot.Group is { } group)
        {
            slot.Group = null;
            await group.DisposeAsync().ConfigureAwait(false);
            RecordDiscarded(slot.Spec!, slot.Storage!, epoch);
        }
        else if (closedSpec is not null)
        {
            await Task.Run(() => ReplayAndRecordDiscardedAsync(closedSpec, epoch), CancellationToken.None).ConfigureAwait(false);
        }

        slot.OpenFailure = null;
        string target = await Task.Run(() => GroupQuarantine.MoveAsync(directory, context.Log, groupId), CancellationToken.None)
            .ConfigureAwait(false);
        // Delete partly fetched snapshots instead of quarantining them, because other nodes have the originals.
        SnapshotDownloadPaths.RemoveAll(directory, groupId);
        _groupsOnDisk.TryRemove(groupId, out _);
        return target;
    }

    /// <summary>
    /// Stops the group, runs <paramref name="change"/>, and restarts the group even if the change fails. Reads continue meanwhile. Does
    /// nothing if the group was dropped.
    /// </summary>
    /// <param name="change">Modifies the stopped group. Returns true if the resulting data is known to match a leader's history.</param>
    public async Task RestartAsync(GroupSlot slot, Func<TableGroup, bool> change)
    {
        Exception? changeError = null;
        using (await slot.LifecycleLock.EnterAsync(CancellationToken.None).ConfigureAwait(false))
        {
            if (slot.Group is not { } group || context.FailStop.Cause is not null || stopping.IsCancellationRequested)
                return;
            TableGroup oldGroup = group.Current;
            await group.RestartAsync(
                async () =>
                {
                    bool isVerified = false;
                    try
                    {
                        isVerified = change(oldGroup);
                    }
                    catch (Exception e)
                    {
                        changeError = e;
                    }

                    return await TableGroup.StartAsync(slot.Spec!, context, slot.Storage!, isVerified).ConfigureAwait(false);
                },
                // Stop the node if the restart fails, because it would otherwise serve only some of its tables.
                e => context.FailStop.Trigger($"Group {slot.Spec?.GroupId} could not be started again: {(changeError ?? e).Message}"))
                    .ConfigureAwait(false);
            AbortIfNodeFailed(group);
            context.OnLeaderChanged(group.GroupId);
        }

        if (changeError is not null)
            ExceptionDispatchInfo.Throw(changeError);
    }

    /// <summary>The table's data is intact and is reused.</summary>
    public async Task RestartBrokenAsync(GroupSlot slot)
    {
        try
        {
            await RestartAsync(slot, static group => group.UnavailableReason is null).ConfigureAwait(false);
            LogRestarted(slot.Spec!.Name, slot.Spec.GroupId);
        }
        catch (Exception e)
        {
            context.FailStop.Trigger(
                $"Table '{slot.Spec?.Name}' (group {slot.Spec?.GroupId}) failed and could not be restarted: {e.Message}");
        }
    }

    /// <summary>Runs in parallel and within a time limit, so that slow nodes cannot delay a stop.</summary>
    public async Task TransferLeadershipAsync()
    {
        if (context.Members.IsSingleNode || context.FailStop.Cause is not null)
            return;
        using CancellationTokenSource timeout = new(LeaderTransferTimeout, context.Time);
        try
        {
            await Task.WhenAll(groups.Running.Select(group =>
                group.TransferLeadershipAsync(context.Disks.GetLeaderTransferCandidates(group.GroupId), timeout.Token)))
                .ConfigureAwait(false);
        }
        catch (OperationCanceledException)
        {
            LogTransferIncomplete(LeaderTransferTimeout.TotalSeconds);
        }
    }

    public Task StopAllAsync()
    {
        long startedAt = context.Time.GetTimestamp();
        return Parallel.ForEachAsync(
            groups.Slots, new ParallelOptions { MaxDegreeOfParallelism = StopParallelism },
            (slot, _) => new ValueTask(StopAsync(slot, flushes: context.Time.GetElapsedTime(startedAt) < FlushTimeAtStop)));
    }

    public void AbortAll()
    {
        string cause = context.FailStop.Cause ?? "";
        LogFailStop(cause);
        foreach (TableGroup group in groups.Running)
            group.Abort(cause);
    }

    private async Task<TableGroup> OpenGroupAsync(GroupSlot slot, GroupSpec spec, CancellationToken cancellationToken)
    {
        bool mustFetch = MustFetchBeforeStart(spec.GroupId);
        if (mustFetch && network is not null)
        {
            // Recovery can wait for other nodes indefinitely, so cancel it when the host closes or the disk fails.
            using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(
                cancellationToken, stopping, context.FailStop.FailureToken);
            try
            {
                await network.Recovery.RunAsync(spec, () => membership.CanStartEmpty(spec.GroupId), linked.Token).ConfigureAwait(false);
            }
            catch (OperationCanceledException) when (context.FailStop.Cause is { } cause)
            {
                throw new IOException(cause);
            }
        }

        // A missing first copy would otherwise be created empty, and then the log would seem to be at fault.
        TableCopyStore copies = directory.GetTableCopies(spec.GroupId);
        if (context.Log.ReadHardState(spec.GroupId) is { SnapshotIndex: > 0, TableCopyId: var copyId } && copies.CopyIds.Count == 0)
            throw RocksGroupStorage.MissingCopyError(spec, copies.PathOf(copyId));
        GroupMembers? initialMembers = ReadCurrentCopyId(spec.GroupId) is null ? membership.GetInitialMembers(spec.GroupId) : null;
        slot.Storage = RocksGroupStorage.Open(
            spec, directory, ReadCurrentCopyId(spec.GroupId), environment,
            spec.IgnoresChangelogAge ? options.Changelog with { Age = null } : options.Changelog,
            () => context.Disk.Level != DiskLevel.Normal);
        slot.Storage.GetPinnedRevision = () => Pins.GetOldestRevision(spec.GroupId);
        slot.Storage.OnDamage = () => DamageFound?.Invoke();
        slot.Storage.HasSpaceFor = context.Disk.HasSpaceFor;
        slot.Spec = spec;
        return await TableGroup.StartAsync(spec, context, slot.Storage, mustFetch || spec.ServesBeforeHistoryCheck, initialMembers)
            .ConfigureAwait(false);
    }

    private void RecordDiscarded(GroupSpec spec, RocksGroupStorage storage, long epoch)
    {
        if (epoch > 0 && storage.Store.Revision is > 0 and var last)
            new ReplacedHistory(spec.Name, 1, last, 0, context.Time.GetUtcNow()) { Epoch = epoch }.Write(storage.Directory);
    }

    /// <summary>After a crash, the last writes are only in the log. Peers may have dropped the group, so no leader replays it.</summary>
    private async Task ReplayAndRecordDiscardedAsync(GroupSpec spec, long epoch)
    {
        // An interrupted move deletes the log only after the record is written.
        if (ReadCurrentCopyId(spec.GroupId) is not { } copyId)
            return;
        try
        {
            using RocksGroupStorage storage =
                RocksGroupStorage.Open(spec, directory, copyId, environment, options.Changelog, static () => false);
            await OfflineGroups.ApplyAllAsync(spec, storage, context.Log, directory).ConfigureAwait(false);
            storage.Flush();
            RecordDiscarded(spec, storage, epoch);
        }
        catch (Exception e) when (e is StorageCorruptionException or StorageRefusedException or InvalidDataException)
        {
            LogUnreadable(spec.Name, spec.GroupId, e.Message);
        }
    }

    /// <summary>Returns the index of the first entry with commands after the given index, or null if there is none.</summary>
    private long? FindFirstWrite(long groupId, long after)
    {
        long? first = null;
        context.Log.Scan(groupId, after + 1, long.MaxValue - 1, (index, record) =>
        {
            if (!LogRecord.IsConfiguration(record) && !LogRecord.GetPayload(record).IsEmpty)
                first = index;
            return first is null;
        });
        return first;
    }

    /// <summary>Returns null if the Raft log has no record of the group.</summary>
    private UInt128? ReadCurrentCopyId(long groupId) => context.Log.ReadHardState(groupId)?.TableCopyId;

    private void DeleteFiles(long groupId)
    {
        directory.GetTableCopies(groupId).Drop();
        SnapshotDownloadPaths.RemoveAll(directory, groupId);
    }

    public static IEnumerable<long> ListGroupIds(string path)
    {
        if (!Directory.Exists(path))
            yield break;
        foreach (string directory in Directory.EnumerateDirectories(path))
        {
            if (long.TryParse(Path.GetFileNameWithoutExtension(directory), NumberStyles.None, CultureInfo.InvariantCulture, out long group))
                yield return group;
        }
    }

    private async Task StopAsync(GroupSlot slot, bool flushes)
    {
        using SemaphoreScope held = await slot.LifecycleLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        if (slot.Group is { } group)
            await group.Current.CloseAsync(flushes).ConfigureAwait(false);
        // Damage that has failed a write or a compaction would stop the node after every start.
        if (context.FailStop.Cause is not null && slot.Storage?.Current is { Damage: not null } store)
            store.MarkUnusable();
    }

    /// <summary>Aborts a newly opened group if the node has failed, because a concurrent AbortAll may have missed the group.</summary>
    private void AbortIfNodeFailed(RestartableGroup group)
    {
        if (context.FailStop.Cause is { } cause)
            group.Current.Abort(cause);
    }

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Discarded table {Table} (group {Group}) cannot be read, so `regatta site surplus` does not list its writes: {Reason}")]
    private partial void LogUnreadable(string table, long group, string reason);

    [LoggerMessage(Level = LogLevel.Critical, Message = "Node must stop: {Cause}")]
    private partial void LogFailStop(string cause);

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group} deleted with its log and state")]
    private partial void LogDropped(long group);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Not all leaderships could be transferred within {Seconds} s. The other nodes elect leaders after the election timeout")]
    private partial void LogTransferIncomplete(double seconds);

    [LoggerMessage(Level = LogLevel.Error, Message = "Table {Table} (group {Group}) had failed and has been restarted")]
    private partial void LogRestarted(string table, long group);
}
