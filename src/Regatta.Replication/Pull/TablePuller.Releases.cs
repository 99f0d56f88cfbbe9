using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Pull;

// Once a site knows that a release was aborted, it never exposes that release (guarantee G10). Reverting a release also compacts the table,
// and every message from the leader site carries the compacted revision. That is how the site learns of the abort.
public sealed partial class TablePuller
{
    /// <summary>
    /// The revision of the latest retraction (the revert of an aborted release) that any upstream has reported. Kept across streams,
    /// because the next upstream might be a relay that has not received the retraction yet.
    /// </summary>
    private long _retracted;

    /// <summary>
    /// Buffers the changes of an aborted release until the change that reverts them arrives, so that both are applied in one step.
    /// </summary>
    /// <returns>A request for a snapshot if the buffered changes exceed the limit, otherwise null.</returns>
    private Interruption? HoldBack(PullWindow window, PulledItem item)
    {
        if (item.IsStaged && item.Item is not (FeedItem.Diverged or FeedItem.LeaderBehind))
            _retracted = Math.Max(_retracted, item.Compacted);
        return group.Reader.Staging.IsRing && window.HoldBelow(Math.Max(item.Compacted, _retracted)) > options.HeldBytes
            ? new Interruption(PullState.Snapshot, "an aborted release is too large to be skipped in one step; fetching a snapshot")
            : null;
    }

    /// <summary>
    /// Downloads a snapshot, then checks with the leader site that no release was aborted during the possibly long transfer.
    /// </summary>
    /// <exception cref="IOException">A release was aborted meanwhile. The next attempt asks for a later snapshot.</exception>
    private async Task<InstallCommand> StageUnretractedAsync(ISnapshotSource snapshots, long least, CancellationToken cancellationToken)
    {
        InstallCommand install = await StageAsync(snapshots, least, cancellationToken).ConfigureAwait(false);
        FeedPosition next = new(install.Revision + 1, incarnation, install.Chain) { FollowedEpoch = Epoch };
        await foreach (PulledItem item in site.PullAsync(name, next, cancellationToken).ConfigureAwait(false))
        {
            _retracted = Math.Max(_retracted, item.Compacted);
            return _retracted <= install.Revision ? install : throw new IOException("a release was aborted during the transfer");
        }

        throw new IOException("the leader site did not say whether the snapshot is still valid");
    }
}
