using System.Buffers.Binary;
using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;
using Regatta.Transport;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Stages a snapshot from another site: fetches it to this node, then copies it to a majority of this site's nodes. Thread-safe.
/// </summary>
/// <remarks>
/// The Raft entry that installs the snapshot must not be proposed until a majority has the files. A node that has confirmed receiving the
/// snapshot keeps it until the node's table reaches the snapshot's revision.
/// </remarks>
internal sealed partial class SnapshotStaging(
    NodeDirectory directory, StorageEnvironment environment, GroupContext context, GroupSet groups, SnapshotFetchLimiter fetches,
    CancellationToken stopping)
{
    private static readonly TimeSpan RestoreReadTimeout = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(100);

    private readonly ILogger _logger = context.Loggers.CreateLogger<SnapshotStaging>();
    private readonly ConcurrentDictionary<long, Task> _tasksByGroup = new();

    public bool IsFetching(long groupId) => _tasksByGroup.ContainsKey(groupId);

    /// <summary>No new fetch starts once the node is shutting down.</summary>
    public Task DrainAsync() => Task.WhenAll(_tasksByGroup.Values);

    /// <inheritdoc cref="IGroupHost.StageRemoteSnapshotAsync"/>
    public Task<InstallCommand> StageAsync(
        long groupId, RemoteSnapshotRpc remote, StagingRequest request, CancellationToken cancellationToken) =>
        RunUntilDroppedAsync(
            groupId,
            async (slot, token) =>
            {
                InstallCommand install = await StageLocallyAsync(slot, new RemoteSitePeer(remote), request, token).ConfigureAwait(false);
                await DistributeAsync(slot, install, token).ConfigureAwait(false);
                return install;
            },
            cancellationToken);

    /// <inheritdoc cref="IGroupHost.DownloadHistoryAsync"/>
    public Task DownloadAsync(long groupId, RemoteSnapshotRpc remote, StagingRequest request, CancellationToken cancellationToken) =>
        RunUntilDroppedAsync(
            groupId,
            async (slot, token) =>
            {
                using SemaphoreScope held = await slot.SnapshotStagingLock.EnterAsync(token).ConfigureAwait(false);
                return await FetchAsync(slot, new RemoteSitePeer(remote), request, token).ConfigureAwait(false);
            },
            cancellationToken);

    /// <summary>Starts a background download of a snapshot that another node holds ready for installation.</summary>
    /// <returns>True if this node already has the snapshot, so that no download is needed.</returns>
    public bool EnsureStagingFromPeer(long fromNode, long groupId, UInt128 snapshotHash)
    {
        if (!groups.TryGetSlot(groupId, out GroupSlot? slot) || slot.Group is null || context.Members.GetPeer(fromNode) is not { } peer)
            return false;
        if (HasSnapshot(slot, snapshotHash))
            return true;
        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (!stopping.IsCancellationRequested && slot.StagingRetries.CanRetry(context.Time) && _tasksByGroup.TryAdd(groupId, done.Task))
            _ = StageFromAsync(slot, peer, snapshotHash, done);
        return false;
    }

    private async Task<T> RunUntilDroppedAsync<T>(
        long groupId, Func<GroupSlot, CancellationToken, Task<T>> action, CancellationToken cancellationToken)
    {
        GroupSlot slot = groups.GetRunningSlot(groupId);
        CancellationToken dropToken = slot.DropCancellation.Token;
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, dropToken);
        try
        {
            return await action(slot, linked.Token).ConfigureAwait(false);
        }
        catch (OperationCanceledException) when (dropToken.IsCancellationRequested && !cancellationToken.IsCancellationRequested)
        {
            throw GroupSet.NotRunningError(groupId);
        }
        catch (SyncFailedException e)
        {
            fetches.StopNodeOnSyncFailure(e);
            throw;
        }
    }

    private async Task<InstallCommand> StageLocallyAsync(
        GroupSlot slot, RemoteSitePeer remote, StagingRequest request, CancellationToken cancellationToken)
    {
        using SemaphoreScope held = await slot.SnapshotStagingLock.EnterAsync(cancellationToken).ConfigureAwait(false);
        // A table that lacks only its history is following its upstream. It must not wait for other tables' fetches, nor delay them.
        if (request.Purpose == SnapshotPurpose.History)
            return FindStagedHistory(slot) ?? await FetchAndStageAsync(slot, remote, request, cancellationToken).ConfigureAwait(false);
        if (slot.Storage?.NewestStagedInstall is { } staged && staged.Revision >= request.MinRevision)
            return staged;
        // The fetch checks the disks only for files that it lacks. So link none if a majority has no room for them.
        if (request.Built is { } built && built.Manifest.Bytes <= context.Disks.MajorityFreeBytes - context.Disk.MinFreeBytes)
            built.LinkInto(SnapshotDownloadPaths.ForStaging(directory, slot.Spec!.GroupId));
        return await fetches
            .RunAsync(slot.Spec!.GroupId, () => FetchAndStageAsync(slot, remote, request, cancellationToken), cancellationToken)
            .ConfigureAwait(false);
    }

    /// <summary>
    /// Only the table's own state counts, because any other would need the check of its history again. A compaction changes that state
    /// without a revision.
    /// </summary>
    private static InstallCommand? FindStagedHistory(GroupSlot slot)
    {
        if (slot.Storage is not { NewestStagedInstall: { } staged } storage || storage.FindStagedPath(staged.FilesHash) is not { } path)
            return null;
        AppliedState table = storage.Store.Applied;
        return staged.Chain == table.Chain && TableStore.ReadFlushed(path).Compacted >= table.Compacted ? staged : null;
    }

    private async Task StageFromAsync(GroupSlot slot, IPeer peer, UInt128 snapshotHash, TaskCompletionSource done)
    {
        long groupId = slot.Spec!.GroupId;
        StagingRequest request = new(MinRevision: 0) { StagedHash = snapshotHash };
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(stopping, slot.DropCancellation.Token);
        try
        {
            using SemaphoreScope held = await slot.SnapshotStagingLock.EnterAsync(linked.Token).ConfigureAwait(false);
            // The snapshot may have been fetched while this call waited for the lock.
            if (!HasSnapshot(slot, snapshotHash))
                await fetches.RunAsync(groupId, () => FetchAndStageAsync(slot, peer, request, linked.Token), linked.Token)
                    .ConfigureAwait(false);
            slot.StagingRetries.RecordSuccess();
            slot.Group?.Current.ResumeApplying();
        }
        catch (OperationCanceledException) when (linked.IsCancellationRequested)
        {
            // The node is shutting down, or the table was deleted.
        }
        catch (Exception e)
        {
            // Do not retry here. The node that offers the snapshot will ask us again, and the fetch then resumes where it stopped.
            fetches.StopNodeOnSyncFailure(e);
            slot.StagingRetries.RecordFailure(context.Time);
            LogNotStaged(e, groupId, peer.NodeId);
        }
        finally
        {
            _tasksByGroup.TryRemove(groupId, out _);
            done.SetResult();
        }
    }

    private Task<FetchedSnapshot> FetchAsync(GroupSlot slot, IPeer peer, StagingRequest request, CancellationToken cancellationToken)
    {
        GroupSpec spec = slot.Spec!;
        SnapshotFetchOptions options =
            fetches.CreateOptions(slot, mustShrink: request.Purpose == SnapshotPurpose.FreeSpace, isForMajority: peer is RemoteSitePeer);
        options = options with { DiskTimer = slot.StagingDiskTimer };
        if (request.Purpose == SnapshotPurpose.History)
            options = options with { AcceptsWithoutHistory = false };
        // Allow more time for a snapshot of a different table, as in a restore from a backup. In a restore, the client supplies the files
        // and might have to download them first.
        if (request.SourceTable is not null)
            options = options with { CallTimeout = RestoreReadTimeout, UsesTransferWindow = false, AcceptsWithoutHistory = false };
        SnapshotFetch fetch = new(
            SnapshotDownloadPaths.ForStaging(directory, spec.GroupId), spec.GroupId, request.SourceTable ?? spec.Incarnation, options,
            context.Time, context.Loggers.CreateLogger<SnapshotFetch>());
        return fetch.RunAsync(peer, request.ToOpenRequest(), cancellationToken);
    }

    private async Task<InstallCommand> FetchAndStageAsync(
        GroupSlot slot, IPeer peer, StagingRequest request, CancellationToken cancellationToken)
    {
        GroupSpec spec = slot.Spec!;
        FetchedSnapshot snapshot = await FetchAsync(slot, peer, request, cancellationToken).ConfigureAwait(false);
        SnapshotDownloadPaths paths = snapshot.Paths;
        try
        {
            // Reject the snapshot if it is not newer than the table, which may have caught up during the fetch.
            AppliedState? table = request.SourceTable is null ? slot.Storage?.Store.Applied : null;
            if (table is { } state && !TableStore.ReadFlushed(paths.CompleteFilesDirectory).Supersedes(state))
                throw new SnapshotUnavailableException(
                    SnapshotRefusal.Behind,
                    $"The snapshot is at revision {snapshot.Applied.Revision}, but the table is already at {state.Revision}.");
            if (request.StagedHash == 0)
                await Task.Run(() => Verify(snapshot, request.Purpose == SnapshotPurpose.History ? table : null), cancellationToken)
                    .ConfigureAwait(false);
            if (request.SourceTable is not null)
                snapshot = await Task.Run(() => ChangeIncarnation(snapshot, spec.Incarnation, cancellationToken), cancellationToken)
                    .ConfigureAwait(false);
        }
        catch (Exception e) when (e is SnapshotUnavailableException or InvalidDataException)
        {
            // Delete the rejected snapshot. Otherwise the next attempt would reuse its files and reject it again.
            paths.Remove();
            throw;
        }

        (slot.Storage ?? throw GroupSet.NotRunningError(spec.GroupId)).StageSnapshot(snapshot.ContentHash, paths.CompleteFilesDirectory);
        paths.Remove();
        InstallCommand install = slot.Storage.CreateInstallCommand(snapshot.ContentHash) ?? throw GroupSet.NotRunningError(spec.GroupId);
        LogStaged(spec.Name, spec.GroupId, install.Revision);
        return install;
    }

    /// <summary>
    /// Checks that a snapshot from another site can be opened and matches its manifest. The check uses a hard-linked copy.
    /// </summary>
    /// <remarks>If the installation of a bad snapshot were committed, every node would fail on that entry, even after a restart.</remarks>
    /// <param name="tableWithoutHistory">The state of the table, if the snapshot must only add history to it.</param>
    private void Verify(FetchedSnapshot snapshot, AppliedState? tableWithoutHistory) =>
        WithLinkedCopy(snapshot, "try", $"The snapshot {snapshot.Applied} cannot be opened", copy =>
        {
            using TableStore store = TableStore.Open(copy, snapshot.Applied.Incarnation, environment);
            if (store.Applied != snapshot.Applied)
                throw new InvalidDataException($"The snapshot was announced as {snapshot.Applied}, but contains {store.Applied}.");
            if (tableWithoutHistory is { } table && HistorySnapshotCheck.FindProblem(store, table) is { } problem)
                throw new SnapshotUnavailableException(SnapshotRefusal.Behind, problem);
        });

    /// <summary>Rewrites the snapshot's files. The other nodes then receive the rewritten files.</summary>
    private FetchedSnapshot ChangeIncarnation(FetchedSnapshot snapshot, Incarnation incarnation, CancellationToken cancellationToken)
    {
        WithLinkedCopy(snapshot, "rename", $"The copy {snapshot.Applied} cannot be changed", copy =>
        {
            TableStore.ChangeIncarnation(copy, incarnation, environment);
            Directory.Delete(snapshot.Paths.CompleteFilesDirectory, recursive: true);
            using TableStore store = TableStore.Open(copy, incarnation, environment);
            store.Checkpoint(snapshot.Paths.CompleteFilesDirectory);
        });

        SnapshotManifest manifest =
            SnapshotManifest.FromDirectory(Guid.Empty, snapshot.Paths.CompleteFilesDirectory, static () => 0, cancellationToken);
        return snapshot with { Applied = manifest.Applied, ContentHash = StagedSnapshotHash.ComputeHash(manifest) };
    }

    private void WithLinkedCopy(FetchedSnapshot snapshot, string namePrefix, string errorPrefix, Action<string> action)
    {
        string copy = Path.Combine(directory.ScratchPath, $"{namePrefix}{snapshot.Group}");
        try
        {
            DurableFile.LinkFiles(snapshot.Paths.CompleteFilesDirectory, copy);
            action(copy);
        }
        catch (StorageException e)
        {
            throw new InvalidDataException($"{errorPrefix}: {e.Message}", e);
        }
        finally
        {
            if (Directory.Exists(copy))
                Directory.Delete(copy, recursive: true);
        }
    }

    /// <summary>
    /// Asks the other nodes to fetch the snapshot, and waits until a majority of the site, counting this node, has it. Returns early if the
    /// table reaches the snapshot's revision, which makes the snapshot unnecessary.
    /// </summary>
    private async Task DistributeAsync(GroupSlot slot, InstallCommand install, CancellationToken cancellationToken)
    {
        long groupId = slot.Spec!.GroupId;
        SiteMembers members = context.Members;
        IPeer[] peers = [.. members.Peers];
        int requiredCount = members.Ids.Length / 2;
        byte[] request = new byte[16];
        BinaryPrimitives.WriteUInt128LittleEndian(request, install.FilesHash);
        while (install.Advances(slot.Storage!.Store.Applied))
        {
            bool[] results = await Task.WhenAll(peers.Where(static peer => peer.IsConnected)
                .Select(peer => RequestStagingAsync(peer, groupId, request, cancellationToken))).ConfigureAwait(false);
            if (results.Count(static isStaged => isStaged) >= requiredCount)
                return;
            await Task.Delay(PollInterval, context.Time, cancellationToken).ConfigureAwait(false);
        }
    }

    private async Task<bool> RequestStagingAsync(
        IPeer peer, long groupId, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        using TimeLimit timeout = new(context.Options.AppendTimeout, context.Time, cancellationToken);
        try
        {
            ReadOnlyMemory<byte> reply = await peer.CallAsync(groupId, PeerMethod.Stage, request, timeout.Token).ConfigureAwait(false);
            return reply.Span is [1];
        }
        catch (Exception e) when (e is IOException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }

    private static bool HasSnapshot(GroupSlot slot, UInt128 snapshotHash) => slot.Storage?.HasSnapshot(snapshotHash) ?? false;

    [LoggerMessage(Level = LogLevel.Information, Message = "Snapshot of table {Table} (group {Group}) at revision {Revision} is staged")]
    private partial void LogStaged(string table, long group, long revision);

    [LoggerMessage(
        Level = LogLevel.Warning, Message = "Group {Group} could not fetch the staged snapshot from node {Node}. The node tries again")]
    private partial void LogNotStaged(Exception cause, long group, long node);
}
