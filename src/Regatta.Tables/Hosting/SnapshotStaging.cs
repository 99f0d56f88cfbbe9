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
    NodeDirectory directory, StorageEnvironment environment, GroupContext context, GroupSet groups, SnapshotFetches fetches,
    CancellationToken stopping)
{
    private static readonly TimeSpan LongestFetchOfFile = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan AskAgain = TimeSpan.FromMilliseconds(100);

    private readonly ILogger _logger = context.Loggers.CreateLogger<SnapshotStaging>();
    private readonly ConcurrentDictionary<long, Task> _staging = new();

    /// <summary>Returns whether the group is downloading a snapshot from another node of this site, to install it later.</summary>
    public bool IsFetching(long groupId) => _staging.ContainsKey(groupId);

    /// <summary>Waits for the background snapshot fetches to end. No new fetch starts once the node is shutting down.</summary>
    public Task DrainAsync() => Task.WhenAll(_staging.Values);

    /// <inheritdoc cref="IGroupHost.StageAsync"/>
    public Task<InstallCommand> StageAsync(
        long groupId, RemoteSiteCall remote, SnapshotOpenRequest wanted, Incarnation? copied, CancellationToken cancellationToken) =>
        StageAndSpreadAsync(groupId, remote, built: null, wanted, copied, cancellationToken);

    /// <inheritdoc cref="IGroupHost.StageFilesAsync"/>
    public Task<InstallCommand> StageFilesAsync(
        long groupId, ITableFiles files, SnapshotOpenRequest wanted, Incarnation? copied, CancellationToken cancellationToken) =>
        StageAndSpreadAsync(
            groupId, new OfferedFiles(files.Manifest, files.ReadAsync).AnswerAsync, files as BuiltSnapshot, wanted, copied,
            cancellationToken);

    private async Task<InstallCommand> StageAndSpreadAsync(
        long groupId, RemoteSiteCall remote, BuiltSnapshot? built, SnapshotOpenRequest wanted, Incarnation? copied,
        CancellationToken cancellationToken)
    {
        GroupSlot slot = groups.RunningSlot(groupId);
        CancellationToken dropped = slot.Dropped.Token;
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, dropped);
        try
        {
            InstallCommand install = await StageHereAsync(slot, remote, built, wanted, copied, ending.Token).ConfigureAwait(false);
            await SpreadAsync(slot, install, ending.Token).ConfigureAwait(false);
            return install;
        }
        catch (OperationCanceledException) when (dropped.IsCancellationRequested && !cancellationToken.IsCancellationRequested)
        {
            throw GroupSet.NotRunning(groupId);
        }
        catch (SyncFailedException e)
        {
            fetches.StopIfUnsynced(e);
            throw;
        }
    }

    /// <summary>Starts a background download of a snapshot that another node holds ready for installation.</summary>
    /// <returns>True if this node already has the snapshot, so that no download is needed.</returns>
    public bool StageFrom(long fromNode, long groupId, UInt128 files)
    {
        if (!groups.TryGetSlot(groupId, out GroupSlot? slot) || slot.Group is null || context.Members.Peer(fromNode) is not { } peer)
            return false;
        if (Holds(slot, files))
            return true;
        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (!stopping.IsCancellationRequested && slot.StagingRetries.IsOpen(context.Time) && _staging.TryAdd(groupId, done.Task))
            _ = StageFromAsync(slot, peer, files, done);
        return false;
    }

    private async Task<InstallCommand> StageHereAsync(
        GroupSlot slot, RemoteSiteCall remote, BuiltSnapshot? built, SnapshotOpenRequest wanted, Incarnation? copied,
        CancellationToken cancellationToken)
    {
        await slot.Staging.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            if (slot.State?.NewestStaged is { } staged && staged.Revision >= wanted.LeastRevision)
                return staged;
            // The fetch checks the disks only for files that it lacks. So link none if a majority has no room for them.
            if (built is not null && built.Manifest.Bytes <= context.Disks.MajorityFreeBytes - context.Disk.LeastBytes)
                built.LinkInto(SnapshotPaths.OfStaged(directory, slot.Spec!.GroupId));
            return await fetches.RunAsync(
                slot.Spec!.GroupId, () => FetchStateAsync(slot, new RemoteSitePeer(remote), wanted, copied, Verify, cancellationToken),
                cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            slot.Staging.Release();
        }
    }

    private async Task StageFromAsync(GroupSlot slot, IPeer peer, UInt128 files, TaskCompletionSource done)
    {
        long groupId = slot.Spec!.GroupId;
        SnapshotOpenRequest wanted = new(0, 0, files);
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(stopping, slot.Dropped.Token);
        try
        {
            await slot.Staging.WaitAsync(ending.Token).ConfigureAwait(false);
            try
            {
                // The snapshot may have been fetched while this call waited for the lock.
                if (!Holds(slot, files))
                    await fetches.RunAsync(
                        groupId, () => FetchStateAsync(slot, peer, wanted, copied: null, static _ => { }, ending.Token), ending.Token)
                        .ConfigureAwait(false);
                slot.StagingRetries.RecordSuccess();
                slot.Group?.Current.Resume();
            }
            finally
            {
                slot.Staging.Release();
            }
        }
        catch (OperationCanceledException) when (ending.IsCancellationRequested)
        {
            // The node is shutting down, or the table was deleted.
        }
        catch (Exception e)
        {
            // Do not retry here. The node that offers the snapshot will ask us again, and the fetch then resumes where it stopped.
            fetches.StopIfUnsynced(e);
            slot.StagingRetries.RecordFailure(context.Time);
            LogNotStaged(e, groupId, peer.NodeId);
        }
        finally
        {
            _staging.TryRemove(groupId, out _);
            done.SetResult();
        }
    }

    /// <summary>Downloads and validates a snapshot, and returns the command that installs it.</summary>
    /// <param name="copied">
    /// If the snapshot was taken from a different table, that table's unique id; otherwise null. See <see cref="StageAsync"/>.
    /// </param>
    /// <param name="check">Validates the fetched snapshot; throws to reject it.</param>
    private async Task<InstallCommand> FetchStateAsync(
        GroupSlot slot, IPeer peer, SnapshotOpenRequest wanted, Incarnation? copied, Action<FetchedSnapshot> check,
        CancellationToken cancellationToken)
    {
        GroupSpec spec = slot.Spec!;
        SnapshotPaths paths = SnapshotPaths.OfStaged(directory, spec.GroupId);
        SnapshotFetchOptions options = fetches.OptionsFor(slot, mustShrink: wanted.IsCompacted, isForMajority: peer is RemoteSitePeer);
        // Allow more time for a snapshot of a different table, as in a restore from a backup. In a restore, the client supplies the files
        // and might have to download them first.
        if (copied is not null)
            options = options with { CallTimeout = LongestFetchOfFile, IsPaced = false, AcceptsCompacted = false };
        SnapshotFetch fetch = new(
            paths, spec.GroupId, copied ?? spec.Incarnation, options, context.Time, context.Loggers.CreateLogger<SnapshotFetch>());
        FetchedSnapshot fetched = await fetch.RunAsync(peer, wanted, cancellationToken).ConfigureAwait(false);
        try
        {
            // Reject the snapshot if it is not newer than the table, which may have caught up during the fetch.
            SiteEpoch epoch = TableStore.ReadFlushed(paths.State).Epoch;
            if (slot.State is { } state && (epoch, fetched.Applied.Revision).CompareTo((state.Store.Epoch, state.Store.Revision)) <= 0
                && copied is null)
                throw new SnapshotUnavailableException(
                    SnapshotRefusal.Behind,
                    $"The snapshot is at revision {fetched.Applied.Revision}, but the table is already at {state.Store.Revision}.");
            await Task.Run(() => check(fetched), cancellationToken).ConfigureAwait(false);
            if (copied is not null)
                fetched = await Task.Run(() => Rename(fetched, spec.Incarnation, cancellationToken), cancellationToken)
                    .ConfigureAwait(false);
        }
        catch (Exception e) when (e is SnapshotUnavailableException or InvalidDataException)
        {
            // Delete the rejected snapshot. Otherwise the next attempt would reuse its files and reject it again.
            paths.Remove();
            throw;
        }

        (slot.State ?? throw GroupSet.NotRunning(spec.GroupId)).Stage(fetched.Files, paths.State);
        paths.Remove();
        InstallCommand install = slot.State.InstallOf(fetched.Files) ?? throw GroupSet.NotRunning(spec.GroupId);
        LogStaged(spec.Name, spec.GroupId, install.Revision);
        return install;
    }

    /// <summary>
    /// Checks that a snapshot from another site can be opened and matches its manifest. The check uses a hard-linked copy.
    /// </summary>
    /// <remarks>If the installation of a bad snapshot were committed, every node would fail on that entry, even after a restart.</remarks>
    private void Verify(FetchedSnapshot fetched)
    {
        string copy = Path.Combine(directory.ScratchPath, $"try{fetched.Group}");
        try
        {
            DurableFile.LinkFiles(fetched.Paths.State, copy);
            using TableStore store = TableStore.Open(copy, fetched.Applied.Incarnation, environment);
            if (store.Applied != fetched.Applied)
                throw new InvalidDataException($"The snapshot was announced as {fetched.Applied}, but contains {store.Applied}.");
        }
        catch (StorageException e)
        {
            throw new InvalidDataException($"The snapshot {fetched.Applied} cannot be opened: {e.Message}", e);
        }
        finally
        {
            if (Directory.Exists(copy))
                Directory.Delete(copy, recursive: true);
        }
    }

    /// <summary>
    /// Rewrites a snapshot that was taken from a different table, so that it carries this table's unique id (incarnation). The other nodes
    /// then receive the rewritten files.
    /// </summary>
    private FetchedSnapshot Rename(FetchedSnapshot fetched, Incarnation incarnation, CancellationToken cancellationToken)
    {
        string copy = Path.Combine(directory.ScratchPath, $"rename{fetched.Group}");
        try
        {
            DurableFile.LinkFiles(fetched.Paths.State, copy);
            TableStore.Rename(copy, incarnation, environment);
            Directory.Delete(fetched.Paths.State, recursive: true);
            using TableStore store = TableStore.Open(copy, incarnation, environment);
            store.Checkpoint(fetched.Paths.State);
        }
        catch (StorageException e)
        {
            throw new InvalidDataException($"The copy {fetched.Applied} cannot be changed: {e.Message}", e);
        }
        finally
        {
            if (Directory.Exists(copy))
                Directory.Delete(copy, recursive: true);
        }

        SnapshotManifest renamed = SnapshotManifest.Of(Guid.Empty, fetched.Paths.State, static () => 0, cancellationToken);
        return fetched with { Applied = renamed.Applied, Files = StagedSnapshot.HashOf(renamed) };
    }

    /// <summary>
    /// Asks the other nodes to fetch the snapshot, and waits until a majority of the site, counting this node, has it. Returns early if the
    /// table reaches the snapshot's revision, which makes the snapshot unnecessary.
    /// </summary>
    private async Task SpreadAsync(GroupSlot slot, InstallCommand install, CancellationToken cancellationToken)
    {
        long groupId = slot.Spec!.GroupId;
        SiteMembers members = context.Members;
        IPeer[] others = [.. members.Others];
        int needed = members.Ids.Length / 2;
        byte[] request = new byte[16];
        BinaryPrimitives.WriteUInt128LittleEndian(request, install.Files);
        while (slot.State!.Store is var store && install.Advances(install.Incarnation, store.Revision, store.Epoch))
        {
            bool[] have = await Task.WhenAll(others.Where(static peer => peer.IsConnected)
                .Select(peer => HasAsync(peer, groupId, request, cancellationToken))).ConfigureAwait(false);
            if (have.Count(static one => one) >= needed)
                return;
            await Task.Delay(AskAgain, context.Time, cancellationToken).ConfigureAwait(false);
        }
    }

    private async Task<bool> HasAsync(IPeer peer, long groupId, ReadOnlyMemory<byte> files, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(context.Options.AppendTimeout, context.Time, cancellationToken);
        try
        {
            ReadOnlyMemory<byte> reply = await peer.CallAsync(groupId, PeerMethod.Stage, files, limit.Token).ConfigureAwait(false);
            return reply.Span is [1];
        }
        catch (Exception e) when (e is IOException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }

    private static bool Holds(GroupSlot slot, UInt128 files) => slot.State?.Holds(files) ?? false;

    [LoggerMessage(Level = LogLevel.Information, Message = "Snapshot of table {Table} (group {Group}) at revision {Revision} is staged")]
    private partial void LogStaged(string table, long group, long revision);

    [LoggerMessage(
        Level = LogLevel.Warning, Message = "Group {Group} could not fetch the staged snapshot from node {Node}. The node tries again")]
    private partial void LogNotStaged(Exception cause, long group, long node);
}
