using Regatta.Core;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>Deletes the files of interrupted snapshot downloads, unless a fetch is using them. Thread-safe.</summary>
internal sealed class IdleDownloads(NodeDirectory directory, SnapshotCatchUp catchUp)
{
    /// <summary>Deletes the downloads that no fetch will resume. Call it whenever the group is maintained.</summary>
    public void DeleteAbandoned(long groupId, GroupSlot slot)
    {
        DeleteIfAdvanced(groupId, slot, slot.SnapshotFetchLock, SnapshotDownloadPaths.ForCatchUp(directory, groupId));
        DeleteIfAdvanced(groupId, slot, slot.SnapshotStagingLock, SnapshotDownloadPaths.ForStaging(directory, groupId));
        if (slot.MayHaveLeftoverDownload)
            TryRunWhileIdle(groupId, slot.SnapshotFetchLock, () => DeleteIfRepaired(groupId, slot));
    }

    /// <summary>Returns false if a fetch is still running.</summary>
    public bool TryDeleteAll(long groupId, GroupSlot slot) =>
        TryRunWhileIdle(groupId, slot.SnapshotStagingLock, SnapshotDownloadPaths.ForStaging(directory, groupId).Remove)
        && TryRunWhileIdle(groupId, slot.SnapshotFetchLock, SnapshotDownloadPaths.ForRepair(directory, groupId).Remove)
        && TryRunWhileIdle(groupId, slot.SnapshotFetchLock, SnapshotDownloadPaths.ForCatchUp(directory, groupId).Remove);

    /// <remarks>
    /// A table that needs a snapshot stays at its revision, so its download survives an outage of any length. If the revision changes, the
    /// table has caught up in another way, for example from the log of a new Raft leader.
    /// </remarks>
    private void DeleteIfAdvanced(long groupId, GroupSlot slot, SemaphoreSlim fetchLock, SnapshotDownloadPaths paths)
    {
        if (!Directory.Exists(paths.Root) || !TryRunWhileIdle(groupId, fetchLock, CompareRevisions))
            slot.RevisionByIdleDownload.TryRemove(paths.Root, out _);

        void CompareRevisions()
        {
            if (slot.Storage?.Store.Revision is { } revision && slot.RevisionByIdleDownload.GetOrAdd(paths.Root, revision) != revision)
                paths.Remove();
        }
    }

    /// <summary>A repair leaves its download behind if an ordinary snapshot replaces the damaged table first.</summary>
    private void DeleteIfRepaired(long groupId, GroupSlot slot)
    {
        if (slot is not { MayHaveLeftoverDownload: true, Damage: null })
            return;
        slot.MayHaveLeftoverDownload = false;
        SnapshotDownloadPaths.ForRepair(directory, groupId).Remove();
    }

    private bool TryRunWhileIdle(long groupId, SemaphoreSlim fetchLock, Action action)
    {
        if (!fetchLock.Wait(0, CancellationToken.None))
            return false;
        using SemaphoreScope held = new(fetchLock);
        // A group that is catching up releases the lock before it installs the fetched snapshot.
        if (catchUp.IsRunning(groupId))
            return false;
        action();
        return true;
    }
}
