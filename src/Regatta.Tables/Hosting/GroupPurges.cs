using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Erases old revisions from a table's database, its snapshots and its Raft log, in that order. The database comes first, so that snapshots
/// taken during the later steps cannot contain the erased data.
/// </summary>
internal sealed class GroupPurges(
    NodeDirectory directory, GroupContext context, GroupSet groups, SnapshotSource served, SnapshotCatchUp catchUp) : IGroupPurges
{
    private const string NoRoom = "the disk has too little free space to rewrite the files";

    private volatile IReadOnlySet<long> _gone = PurgedFile.Read(directory.LogPath).ToHashSet();

    public IEnumerable<string> Quarantined =>
        Directory.Exists(directory.QuarantineRoot) ? Directory.GetDirectories(directory.QuarantineRoot).Order(StringComparer.Ordinal) : [];

    public long? PurgedThrough(long groupId) => StoreOf(groupId)?.PurgedThrough;

    public bool IsGone(long groupId) => _gone.Contains(groupId);

    public IEnumerable<string> OtherStates(long groupId)
    {
        TableStates states = directory.States(groupId);
        string[] fetched = [SnapshotPaths.OfLeader(directory, groupId).Root, SnapshotPaths.OfStaged(directory, groupId).Root];
        return fetched.Where(Directory.Exists)
            .Concat(states.Names.Select(states.PathOf).Where(path => path != StoreOf(groupId)?.Directory))
            .Select(path => Path.GetRelativePath(directory.Root, path));
    }

    public async Task<string?> PurgeAsync(long groupId, long through, CancellationToken cancellationToken)
    {
        GroupSlot slot = groups.RunningSlot(groupId);
        // Use one store for all steps. If a snapshot replaces the store meanwhile, the new store must not be marked as purged.
        TableStore store = slot.State!.Current;
        // A rewrite that reads a damaged block would stop the node.
        if (store.Damage is not null)
            return "the table is damaged, and must be repaired first";
        if (store.Revision < through)
            return $"the table has not reached revision {through}";
        if (!slot.State.HasRoomToFlush)
            return NoRoom;
        await RunBlockingAsync(() => store.DeleteHistory(through, cancellationToken)).ConfigureAwait(false);
        if (!HasRoomToRewrite(store.Directory))
            return NoRoom;
        bool isRewritten = false;
        await RunBlockingAsync(() => isRewritten = store.TryRewriteFiles(cancellationToken)).ConfigureAwait(false);
        if (!isRewritten)
            return "a read that began before the purge is still running";
        if (!await TryDeleteFetchedAsync(groupId, slot).ConfigureAwait(false))
            return "a snapshot is being fetched";
        long applied = store.Applied.Index;
        if (slot.Group is not { } group || !await group.Current.TryCompactLogAsync().ConfigureAwait(false))
            return "the table's group is restarting";
        if (await PurgeSnapshotsAndLogAsync([groupId], cancellationToken).ConfigureAwait(false) is { } obstacle)
            return obstacle;
        return store.TryMarkPurged(through, applied) ? null : "the Raft log has received a duplicate of earlier changes";
    }

    public async Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deleted, CancellationToken cancellationToken)
    {
        if (_gone.SetEquals(deleted))
            return null;
        long[] added = [.. deleted.Except(_gone)];
        if (added.Length > 0 && await PurgeSnapshotsAndLogAsync(added, cancellationToken).ConfigureAwait(false) is { } obstacle)
            return obstacle;
        PurgedFile.Write(directory.LogPath, deleted.Order());
        _gone = deleted;
        return null;
    }

    // Uses a dedicated thread, because purging a large table takes minutes, which is too long to block the thread pool.
    private static Task RunBlockingAsync(Action work) => Task.Factory.StartNew(
        work, CancellationToken.None, TaskCreationOptions.LongRunning | TaskCreationOptions.RunContinuationsAsynchronously,
        TaskScheduler.Default);

    private TableStore? StoreOf(long groupId) => groups.TryGetSlot(groupId, out GroupSlot? slot) ? slot.State?.Current : null;

    /// <summary>
    /// Whether the disk has room for a second copy of the database. A compaction that filled the disk would stop the node.
    /// </summary>
    private bool HasRoomToRewrite(string database) => FreeSpace.BytesAvailable(directory.Root) - context.Disk.LeastBytes
        > new DirectoryInfo(database).EnumerateFiles().Sum(static file => file.Exists ? file.Length : 0);

    private async Task<string?> PurgeSnapshotsAndLogAsync(long[] groupIds, CancellationToken cancellationToken)
    {
        await served.DeleteAllAsync(groupIds, cancellationToken).ConfigureAwait(false);
        if (!HasRoomToRewrite(directory.LogPath))
            return NoRoom;
        await context.Log.Settled().WaitAsync(cancellationToken).ConfigureAwait(false);
        await RunBlockingAsync(() => context.Log.RewriteFiles(groupIds.Min(), groupIds.Max(), cancellationToken)).ConfigureAwait(false);
        // Wait until the log's obsolete files are deleted. Running reads keep them alive, but only briefly.
        for (HashSet<string> former = context.Log.UnusedFiles(); former.Count > 0; former.IntersectWith(context.Log.UnusedFiles()))
            await Task.Delay(TimeSpan.FromMilliseconds(50), context.Time, cancellationToken).ConfigureAwait(false);
        return null;
    }

    /// <summary>Deletes the files left by interrupted snapshot fetches. Returns false if a fetch is still running.</summary>
    private async Task<bool> TryDeleteFetchedAsync(long groupId, GroupSlot slot) =>
        await TryDeleteAsync(groupId, slot.Staging, SnapshotPaths.OfStaged(directory, groupId)).ConfigureAwait(false)
        && await TryDeleteAsync(groupId, slot.Fetching, SnapshotPaths.OfRepair(directory, groupId)).ConfigureAwait(false)
        && await TryDeleteAsync(groupId, slot.Fetching, SnapshotPaths.OfLeader(directory, groupId)).ConfigureAwait(false);

    private async Task<bool> TryDeleteAsync(long groupId, SemaphoreSlim fetching, SnapshotPaths paths)
    {
        if (!await fetching.WaitAsync(TimeSpan.Zero).ConfigureAwait(false))
            return false;
        try
        {
            // The files may be in use even though we hold the fetch lock. A group that is catching up releases that lock before it installs
            // the fetched snapshot.
            if (catchUp.IsRunning(groupId))
                return false;
            paths.Remove();
            return true;
        }
        finally
        {
            fetching.Release();
        }
    }
}
