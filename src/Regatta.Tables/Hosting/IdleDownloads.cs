using Regatta.Core;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>Deletes the files of interrupted snapshot downloads, unless a fetch is using them. Thread-safe.</summary>
internal sealed class IdleDownloads(NodeDirectory directory, SnapshotCatchUp catchUp)
{
    /// <summary>Deletes the downloads that no fetch will resume. Runs every second for each active group, so it rarely allocates.</summary>
    public void DeleteAbandoned(long groupId, GroupSlot slot)
    {
        slot.WatchedDownloads ??=
        [
            new(SnapshotDownloadPaths.ForCatchUp(directory, groupId), slot.SnapshotFetchLock),
            new(SnapshotDownloadPaths.ForStaging(directory, groupId), slot.SnapshotStagingLock),
        ];
        foreach (WatchedDownload download in slot.WatchedDownloads)
        {
            if (!Directory.Exists(download.Paths.Root) || !TryDeleteIfAdvanced(groupId, slot, download))
                download.IdleAtRevision = null;
        }

        if (slot.MayHaveLeftoverDownload)
            DeleteIfRepaired(groupId, slot);
    }

    /// <summary>Returns false if a fetch is still running.</summary>
    public bool TryDeleteAll(long groupId, GroupSlot slot) =>
        TryRunWhileIdle(groupId, slot.SnapshotStagingLock, SnapshotDownloadPaths.ForStaging(directory, groupId).Remove)
        && TryRunWhileIdle(groupId, slot.SnapshotFetchLock, SnapshotDownloadPaths.ForRepair(directory, groupId).Remove)
        && TryRunWhileIdle(groupId, slot.SnapshotFetchLock, SnapshotDownloadPaths.ForCatchUp(directory, groupId).Remove);

    /// <remarks>
    /// A table that needs a snapshot stays at its revision, so its download survives an outage of any length. If the revision changes, the
    /// table has caught up in another way, for example from the log of a new Raft leader. A fetch of the history is the exception.
    /// </remarks>
    private bool TryDeleteIfAdvanced(long groupId, GroupSlot slot, WatchedDownload download) =>
        TryRunWhileIdle(groupId, download.FetchLock, () =>
        {
            if (slot.Storage?.Store is { LacksHistory: false, Revision: var revision }
                && (download.IdleAtRevision ??= revision) != revision)
                download.Paths.Remove();
        });

    /// <summary>A repair leaves its download behind if an ordinary snapshot replaces the damaged table first.</summary>
    private void DeleteIfRepaired(long groupId, GroupSlot slot) => TryRunWhileIdle(groupId, slot.SnapshotFetchLock, () =>
    {
        if (slot is not { MayHaveLeftoverDownload: true, Damage: null })
            return;
        slot.MayHaveLeftoverDownload = false;
        SnapshotDownloadPaths.ForRepair(directory, groupId).Remove();
    });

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
