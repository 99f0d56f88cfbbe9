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
    NodeDirectory directory, GroupContext context, GroupSet groups, SnapshotSource snapshots, IdleDownloads idleDownloads) : IGroupPurges
{
    private const string NoSpaceReason = "the disk has too little free space to rewrite the files";

    private volatile IReadOnlySet<long> _purgedDeletedGroups = CompletedPurgesFile.Read(directory.LogPath).ToHashSet();

    public IEnumerable<string> QuarantinePaths =>
        Directory.Exists(directory.QuarantineRoot) ? Directory.GetDirectories(directory.QuarantineRoot).Order(StringComparer.Ordinal) : [];

    public long? GetPurgedRevision(long groupId) => FindStore(groupId)?.PurgedThrough;

    public bool IsDeletedGroupPurged(long groupId) => _purgedDeletedGroups.Contains(groupId);

    public IEnumerable<string> ListExtraCopies(long groupId)
    {
        TableCopyStore copies = directory.GetTableCopies(groupId);
        string[] downloads =
            [SnapshotDownloadPaths.ForCatchUp(directory, groupId).Root, SnapshotDownloadPaths.ForStaging(directory, groupId).Root];
        return downloads.Where(Directory.Exists)
            .Concat(copies.CopyIds.Select(copies.PathOf).Where(path => path != FindStore(groupId)?.Directory))
            .Select(path => Path.GetRelativePath(directory.Root, path));
    }

    public async Task<string?> PurgeAsync(long groupId, long throughRevision, CancellationToken cancellationToken)
    {
        GroupSlot slot = groups.GetRunningSlot(groupId);
        // Use one store for all steps. If a snapshot replaces the store meanwhile, the new store must not be marked as purged.
        TableStore store = slot.Storage!.Current;
        // A rewrite that reads a damaged block would stop the node.
        if (store.Damage is not null)
            return "the table is damaged, and must be repaired first";
        if (store.Revision < throughRevision)
            return $"the table has not reached revision {throughRevision}";
        if (!slot.Storage.HasSpaceToFlush)
            return NoSpaceReason;
        await RunBlockingAsync(() => store.DeleteHistory(throughRevision, cancellationToken)).ConfigureAwait(false);
        if (!HasSpaceToRewrite(store.Directory))
            return NoSpaceReason;
        bool isRewritten = false;
        await RunBlockingAsync(() => isRewritten = store.TryRewriteFiles(cancellationToken)).ConfigureAwait(false);
        if (!isRewritten)
            return "a read that began before the purge is still running";
        if (!idleDownloads.TryDeleteAll(groupId, slot))
            return "a snapshot is being fetched";
        long appliedIndex = store.Applied.Index;
        if (slot.Group is not { } group || !await group.Current.TryCompactLogAsync().ConfigureAwait(false))
            return "the table's group is restarting";
        if (await PurgeSnapshotsAndLogAsync([groupId], cancellationToken).ConfigureAwait(false) is { } error)
            return error;
        return store.TryMarkPurged(throughRevision, appliedIndex) ? null : "the Raft log has received a duplicate of earlier changes";
    }

    public async Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deletedGroups, CancellationToken cancellationToken)
    {
        if (_purgedDeletedGroups.SetEquals(deletedGroups))
            return null;
        long[] added = [.. deletedGroups.Except(_purgedDeletedGroups)];
        if (added.Length > 0 && await PurgeSnapshotsAndLogAsync(added, cancellationToken).ConfigureAwait(false) is { } error)
            return error;
        CompletedPurgesFile.Write(directory.LogPath, deletedGroups.Order());
        _purgedDeletedGroups = deletedGroups;
        return null;
    }

    // Uses a dedicated thread, because purging a large table takes minutes, which is too long to block the thread pool.
    private static Task RunBlockingAsync(Action work) => Task.Factory.StartNew(
        work, CancellationToken.None, TaskCreationOptions.LongRunning | TaskCreationOptions.RunContinuationsAsynchronously,
        TaskScheduler.Default);

    private TableStore? FindStore(long groupId) => groups.TryGetSlot(groupId, out GroupSlot? slot) ? slot.Storage?.Current : null;

    /// <summary>A rewrite needs room for a second copy. A compaction that filled the disk would stop the node.</summary>
    private bool HasSpaceToRewrite(string database) => FreeSpace.BytesAvailable(directory.Root) - context.Disk.MinFreeBytes
        > new DirectoryInfo(database).EnumerateFiles().Sum(static file => file.Exists ? file.Length : 0);

    private async Task<string?> PurgeSnapshotsAndLogAsync(long[] groupIds, CancellationToken cancellationToken)
    {
        await snapshots.DeleteAllAsync(groupIds, cancellationToken).ConfigureAwait(false);
        if (!HasSpaceToRewrite(directory.LogPath))
            return NoSpaceReason;
        await context.Log.WaitForSyncAsync().WaitAsync(cancellationToken).ConfigureAwait(false);
        await RunBlockingAsync(() => context.Log.RewriteFiles(groupIds.Min(), groupIds.Max(), cancellationToken)).ConfigureAwait(false);
        // Wait until the log's obsolete files are deleted. Running reads keep them alive, but only briefly.
        for (HashSet<string> obsolete = context.Log.ListUnusedFiles(); obsolete.Count > 0;
            obsolete.IntersectWith(context.Log.ListUnusedFiles()))
            await Task.Delay(TimeSpan.FromMilliseconds(50), context.Time, cancellationToken).ConfigureAwait(false);
        return null;
    }
}
