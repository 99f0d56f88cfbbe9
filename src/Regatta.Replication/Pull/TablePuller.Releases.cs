using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Pull;

// A site that has heard of a retraction never shows the aborted release (G10, Contained). A retraction sets the ring's compacted revision,
// which the leader site reports in every message.
public sealed partial class TablePuller
{
    /// <summary>The latest retraction that any upstream has reported. The next upstream may be a relay that lacks it.</summary>
    private long _retracted;

    /// <summary>Makes the window collect a ring's changes until they include the retraction, so that they apply in one step.</summary>
    /// <returns>Null unless they are too large for that.</returns>
    private Interruption? HoldBack(PullWindow window, PulledItem item)
    {
        if (item.IsStaged && item.Item is not (FeedItem.Diverged or FeedItem.LeaderBehind))
            _retracted = Math.Max(_retracted, item.Compacted);
        return group.Reader.Staging.IsRing && window.HoldBelow(Math.Max(item.Compacted, _retracted)) > options.HeldBytes
            ? new Interruption(PullState.Snapshot, "an aborted release is too large to be skipped in one step; fetching a snapshot")
            : null;
    }

    /// <summary>A snapshot can take long, so this asks the leader site again when it is staged.</summary>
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
