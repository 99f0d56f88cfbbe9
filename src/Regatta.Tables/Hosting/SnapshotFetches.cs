using Regatta.Storage;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Limits how many snapshots this node fetches concurrently, from its own site and from other sites together. Thread-safe.
/// </summary>
internal sealed class SnapshotFetches(GroupContext context, int limit) : IDisposable
{
    private readonly SemaphoreSlim _free = new(limit);

    /// <summary>
    /// Limits a snapshot to a size that does not make the disk full. One that halves a large table may use most of the remaining space too.
    /// </summary>
    /// <param name="mustShrink">Whether to accept only a snapshot that halves a large table.</param>
    /// <param name="isForMajority">Whether the snapshot is useless unless a majority of the site can store it.</param>
    public SnapshotFetchOptions OptionsFor(GroupSlot slot, bool mustShrink, bool isForMajority)
    {
        if (slot.Spec!.IgnoresFullDisk)
            return new();
        long half = slot.State is { Bytes: >= DiskReserve.LargeTableBytes and var bytes } ? bytes / 2 : 0;
        string disks = $"the disk of node {context.NodeId}" + (isForMajority && !context.Members.IsAlone ? ", or of most nodes" : "");
        return new() { MaxBytes = MaxBytes, Disks = disks, AcceptsCompacted = true };

        long MaxBytes(long fetched)
        {
            long free = fetched + Math.Min(context.Disk.ReadFreeBytes(), isForMajority ? context.Disks.MajorityFreeBytes : long.MaxValue);
            return Math.Max(Math.Min(half, free - (context.Disk.LeastBytes / 4)), mustShrink ? 0 : free - context.Disk.LeastBytes);
        }
    }

    /// <summary>Runs the given fetch. Waits first if the maximum number of fetches are already running.</summary>
    public async Task<T> RunAsync<T>(long groupId, Func<Task<T>> fetch, CancellationToken cancellationToken)
    {
        // The catalogue is small and all tables depend on it, so it never waits for them.
        if (groupId == SiteMembership.CatalogueGroup)
            return await fetch().ConfigureAwait(false);
        await _free.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            return await fetch().ConfigureAwait(false);
        }
        finally
        {
            _free.Release();
        }
    }

    /// <summary>
    /// Stops the node if a fetch failed on an fsync. Retrying is unsafe, because a second fsync can succeed even though data was lost.
    /// </summary>
    public void StopIfUnsynced(Exception cause)
    {
        if (cause is SyncFailedException)
            context.FailStop.Trigger(cause.Message);
    }

    public void Dispose() => _free.Dispose();
}
