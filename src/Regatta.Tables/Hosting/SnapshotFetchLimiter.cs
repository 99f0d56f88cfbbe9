using Regatta.Core;
using Regatta.Storage;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>The limit covers fetches from this site and from other sites together. Thread-safe.</summary>
internal sealed class SnapshotFetchLimiter(GroupContext context, int maxConcurrency) : IDisposable
{
    private readonly SemaphoreSlim _permits = new(maxConcurrency);

    /// <summary>
    /// Limits a snapshot to a size that does not make the disk full. One that halves a large table may use most of the remaining space too.
    /// </summary>
    /// <param name="mustShrink">Whether to accept only a snapshot that halves a large table.</param>
    /// <param name="isForMajority">Whether the snapshot is useless unless a majority of the site can store it.</param>
    public SnapshotFetchOptions CreateOptions(GroupSlot slot, bool mustShrink, bool isForMajority)
    {
        if (slot.Spec!.IgnoresFullDisk)
            return new();
        long halfTableBytes = slot.Storage is { EstimatedBytes: >= LowDiskWritePolicy.LargeTableBytes and var bytes } ? bytes / 2 : 0;
        string disks = $"the disk of node {context.NodeId}" + (isForMajority && !context.Members.IsSingleNode ? ", or of most nodes" : "");
        return new() { GetSnapshotDiskBudget = GetMaxBytes, DiskDescription = disks, AcceptsWithoutHistory = true };

        long GetMaxBytes(long fetchedBytes)
        {
            long free =
                fetchedBytes + Math.Min(context.Disk.ReadFreeBytes(), isForMajority ? context.Disks.MajorityFreeBytes : long.MaxValue);
            return Math.Max(
                Math.Min(halfTableBytes, free - (context.Disk.MinFreeBytes / 4)), mustShrink ? 0 : free - context.Disk.MinFreeBytes);
        }
    }

    public async Task<T> RunAsync<T>(long groupId, Func<Task<T>> fetch, CancellationToken cancellationToken)
    {
        // The catalogue is small and all tables depend on it, so it never waits for them.
        if (groupId == SiteMembership.CatalogueGroupId)
            return await fetch().ConfigureAwait(false);
        using SemaphoreScope held = await _permits.EnterAsync(cancellationToken).ConfigureAwait(false);
        return await fetch().ConfigureAwait(false);
    }

    /// <summary>Retrying is unsafe, because a second fsync can succeed even though data was lost.</summary>
    public void StopNodeOnSyncFailure(Exception cause)
    {
        if (cause is SyncFailedException)
            context.FailStop.Trigger(cause.Message);
    }

    public void Dispose() => _permits.Dispose();
}
