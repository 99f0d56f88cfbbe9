using Regatta.Core;
using Regatta.Security.Connections;

namespace Regatta.Replication.Pull;

/// <summary>What a table's puller needs when its site is short of disk space.</summary>
/// <param name="Refusal">Returns why the site has no room for a batch now, or null if it has.</param>
/// <param name="SmallerSnapshots">Fetches a snapshot only if that frees disk space. Null if the leader site runs Go Regatta.</param>
public sealed record PullDisk(Func<ReplicatedBatch, string?> Refusal, ISnapshotSource? SmallerSnapshots);

// Stops pulling while the site has no room for a table's changes. The deletes that would make room come after the puts that do not fit, so
// a table that has shrunk upstream is replaced by a snapshot.
public sealed partial class TablePuller
{
    // Each attempt downloads the refused changes again, so attempts must become rare.
    private readonly Backoff _diskRetries = new(TimeSpan.FromSeconds(1), TimeSpan.FromMinutes(1), random);

    /// <summary>The batch for which the last stream ended, because there was no room for it.</summary>
    private ReplicatedBatch? _refused;

    public PullDisk? Disk { get; init; }

    /// <summary>Replaces the table if it has shrunk upstream. Call it only from a stream that has found both histories equal.</summary>
    private async Task ShrinkAsync(ReplicatedBatch refused, string reason, PulledItem heard, CancellationToken cancellationToken)
    {
        SetState(new Interruption(PullState.CatchingUp, reason), heard);
        _refused = refused;
        if (Disk?.SmallerSnapshots is not { } smaller)
            return;
        try
        {
            await InstallAsync(smaller, heard, refused.Before + 1, adopts: null, cancellationToken).ConfigureAwait(false);
            _refused = null;
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.NoSnapshot)
        {
            // The table is still too large. The state keeps naming the disk, and the next stream tries again.
        }
    }

    /// <summary>Waits until the refused batch fits, or until it is time to ask the upstream again.</summary>
    private async Task WaitForRoomAsync(CancellationToken cancellationToken)
    {
        if (_refused is not { } refused)
            return;
        _refused = null;
        for (TimeSpan left = _diskRetries.Next(); left > TimeSpan.Zero; left -= options.PollInterval)
        {
            await PauseAsync(options.PollInterval, cancellationToken).ConfigureAwait(false);
            if (cancellationToken.IsCancellationRequested || Disk?.Refusal(refused) is null)
                return;
        }
    }
}
