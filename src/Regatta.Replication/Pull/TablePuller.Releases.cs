using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Pull;

// Keeps readers from seeing a release that this site knows was aborted (guarantee G10). When the leader site reverts a release, it also
// compacts the table up to the revert. Each of its messages carries the compacted revision, so a lagging site learns of the abort early.
// That site then buffers the release's changes and applies them together with the revert.
public sealed partial class TablePuller
{
    /// <summary>
    /// The latest known revision that reverts an aborted release. It is kept across reconnects, because the next stream might come from a
    /// relay that has not received that revision yet.
    /// </summary>
    private long _releaseRevertRevision;

    /// <summary>
    /// Keeps readers from seeing an aborted release. Buffers its changes until their revert arrives, so that both are applied in one step.
    /// </summary>
    /// <returns>A request for a snapshot if the buffered changes exceed <c>MaxAbortedReleaseBytes</c>, otherwise null.</returns>
    private PullInterruption? BufferAbortedRelease(PulledChangeProposer proposer, PulledItem item)
    {
        if (item.IsStaged && item.Item is not (FeedItem.Diverged or FeedItem.LeaderBehind))
            _releaseRevertRevision = Math.Max(_releaseRevertRevision, item.CompactedRevision);
        if (!group.Reader.RevisionScheme.IsRingCopy)
            return null;

        long heldBytes = proposer.HoldUntilRevision(Math.Max(item.CompactedRevision, _releaseRevertRevision));
        if (heldBytes <= options.MaxAbortedReleaseBytes)
            return null;
        return new PullInterruption(PullState.Snapshot, "an aborted release is too large to be skipped in one step; fetching a snapshot");
    }

    /// <summary>
    /// Downloads a snapshot, then checks with the leader site that no release was aborted during the possibly long transfer.
    /// </summary>
    /// <exception cref="IOException">A release was aborted meanwhile. The next attempt asks for a later snapshot.</exception>
    private async Task<InstallCommand> StageUnlessAbortedAsync(
        ISnapshotSource snapshots, long minRevision, CancellationToken cancellationToken)
    {
        InstallCommand install = await StageAsync(snapshots, minRevision, cancellationToken).ConfigureAwait(false);
        FeedPosition position = new(install.Revision + 1, incarnation, install.Chain) { FollowedEpoch = Epoch };
        await foreach (PulledItem item in site.PullAsync(name, position, cancellationToken).ConfigureAwait(false))
        {
            _releaseRevertRevision = Math.Max(_releaseRevertRevision, item.CompactedRevision);
            if (_releaseRevertRevision <= install.Revision)
                return install;
            throw new IOException("a release was aborted during the transfer");
        }

        throw new IOException("the leader site did not say whether the snapshot is still valid");
    }
}
