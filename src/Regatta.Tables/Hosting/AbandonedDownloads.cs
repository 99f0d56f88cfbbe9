using Regatta.Core;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>Deletes the files of interrupted snapshot downloads that no fetch will resume. Thread-safe.</summary>
/// <remarks>
/// A table that needs a snapshot stays at its revision, so its download survives an outage of any length. If the revision changes, the
/// table has caught up in another way, for example from the log of a new Raft leader.
/// </remarks>
internal sealed class AbandonedDownloads(NodeDirectory directory, SnapshotCatchUp catchUp)
{
    /// <summary>Call it whenever the group is maintained.</summary>
    public void Delete(long groupId, GroupSlot slot)
    {
        Delete(groupId, slot, slot.SnapshotFetchLock, SnapshotDownloadPaths.ForCatchUp(directory, groupId));
        Delete(groupId, slot, slot.SnapshotStagingLock, SnapshotDownloadPaths.ForStaging(directory, groupId));
    }

    private void Delete(long groupId, GroupSlot slot, SemaphoreSlim fetchLock, SnapshotDownloadPaths paths)
    {
        if (!Directory.Exists(paths.Root) || !fetchLock.Wait(0, CancellationToken.None))
        {
            slot.RevisionByIdleDownload.TryRemove(paths.Root, out _);
            return;
        }

        using SemaphoreScope held = new(fetchLock);
        // A group that is catching up releases the lock before it installs the fetched snapshot.
        if (catchUp.IsRunning(groupId) || slot.Storage?.Store.Revision is not { } revision)
            return;
        if (slot.RevisionByIdleDownload.GetOrAdd(paths.Root, revision) != revision)
            paths.Remove();
    }
}
