using Regatta.Core;
using Regatta.Security.Connections;

namespace Regatta.Replication.Pull;

/// <summary>What a table's puller needs when its site is short of disk space.</summary>
/// <param name="GetShortageReason">Returns why the site has no room for a batch now, or null if it has.</param>
/// <param name="ShrinkingSnapshots">Fetches a snapshot only if that frees disk space. Null if the leader site runs Go Regatta.</param>
public sealed record PullDiskPolicy(Func<ReplicatedBatch, string?> GetShortageReason, ISnapshotSource? ShrinkingSnapshots);

// Stops pulling while the site has no room for a table's changes. The deletes that would make room come after the puts that do not fit, so
// a table that has shrunk upstream is replaced by a snapshot.
public sealed partial class TablePuller
{
    // Each attempt downloads the refused changes again, so attempts must become rare.
    private readonly Backoff _diskBackoff = new(TimeSpan.FromSeconds(1), TimeSpan.FromMinutes(1), random);

    /// <summary>The batch for which the last stream ended, because there was no room for it.</summary>
    private ReplicatedBatch? _batchAwaitingDiskSpace;

    public PullDiskPolicy? DiskPolicy { get; init; }

    /// <summary>Replaces the table if it has shrunk upstream. Call it only from a stream that has found both histories equal.</summary>
    private async Task InstallSmallerSnapshotAsync(
        ReplicatedBatch batch, string reason, PulledItem lastItem, CancellationToken cancellationToken)
    {
        SetState(new PullInterruption(PullState.CatchingUp, reason), lastItem);
        _batchAwaitingDiskSpace = batch;
        if (DiskPolicy?.ShrinkingSnapshots is not { } source)
            return;
        try
        {
            await InstallSnapshotAsync(source, lastItem, batch.BaseRevision + 1, batch.BaseRevision, isAdoption: false, cancellationToken)
                .ConfigureAwait(false);
            _batchAwaitingDiskSpace = null;
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.SnapshotFetchFailed)
        {
            // The table is still too large. The state keeps naming the disk, and the next stream tries again.
        }
    }

    /// <summary>Waits until the refused batch fits, or until it is time to ask the upstream again.</summary>
    private async Task WaitForDiskSpaceAsync(CancellationToken cancellationToken)
    {
        if (_batchAwaitingDiskSpace is not { } batch)
            return;
        _batchAwaitingDiskSpace = null;
        for (TimeSpan remaining = _diskBackoff.Next(); remaining > TimeSpan.Zero; remaining -= options.PollInterval)
        {
            await DelayAsync(options.PollInterval, cancellationToken).ConfigureAwait(false);
            if (cancellationToken.IsCancellationRequested || DiskPolicy?.GetShortageReason(batch) is null)
                return;
        }
    }
}
