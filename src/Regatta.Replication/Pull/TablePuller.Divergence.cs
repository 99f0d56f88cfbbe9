using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Replication.Pull;

// Detects why a table cannot follow the leader site. Also lets an operator replace a diverged table with the leader site's copy, which is
// called adoption.
public sealed partial class TablePuller
{
    /// <summary>
    /// The revision at which this table was last found to have diverged from the leader site's. 0 if no divergence is known.
    /// </summary>
    private long _divergedRevision;

    /// <summary>
    /// The table's revision when the operator agreed to replace it with the leader site's copy, or 0 if the operator has not agreed.
    /// </summary>
    private long _adoptionApprovedRevision;

    /// <summary>
    /// Lets the puller replace this diverged table with a snapshot from the leader site. The permission applies once, and only at the
    /// table's current revision. It lapses if replication resumes, the leader site is restored to an older state, or another puller takes
    /// over.
    /// </summary>
    /// <returns>
    /// Null if the request is accepted, in which case the puller keeps trying until the table is replaced. Otherwise the reason why the
    /// table cannot be replaced.
    /// </returns>
    public string? AllowAdoptingLeaderSiteCopy(bool isDryRun = false)
    {
        long revision = group.Reader.Revision;
        if (revision == 0 || Volatile.Read(ref _divergedRevision) != revision)
        {
            if (_state.State == PullState.Fenced)
            {
                return "the table cannot be adopted, because the leader site's table has a different incarnation (same name, but created "
                    + "separately); "
                    + "to follow another leader site, start the nodes with empty data directories";
            }

            return "the table is not fenced: there is nothing to adopt, because no conflict with the leader site has stopped "
                + "its replication";
        }

        if (!isDryRun)
            Volatile.Write(ref _adoptionApprovedRevision, revision);
        return null;
    }

    /// <summary>Asks the leader site once, and returns the state to which its answer would lead. Applies nothing.</summary>
    /// <exception cref="LeaderSiteException">The leader site refuses the call, or does not answer.</exception>
    public ValueTask<PullState> PredictStateAsync(CancellationToken cancellationToken)
    {
        long revision = group.Reader.Revision;
        return site.PullAsync(name, PositionAfter(revision), cancellationToken)
            .Select(item => PredictState(item, revision))
            .FirstOrDefaultAsync(PullState.Following, cancellationToken);
    }

    private PullState PredictState(PulledItem item, long revision)
    {
        if (FindInterruption(item, revision) is not { } interruption)
            return PullState.Following;
        return HasSurplusWrites(interruption) ? PullState.Snapshot : interruption.State;
    }

    /// <summary>
    /// Returns true if the table has diverged and the operator has agreed to replace it with the leader site's copy. The agreement counts
    /// only if the table's revision has not changed since. Also records the revision of a diverged table.
    /// </summary>
    private bool ShouldAdopt(PullInterruption interruption, long revision)
    {
        if (interruption.IsDiverged)
            Volatile.Write(ref _divergedRevision, revision);
        else if (interruption.State == PullState.LeaderBehind)
            Volatile.Write(ref _adoptionApprovedRevision, 0);
        return interruption.IsDiverged && revision > 0 && revision == Volatile.Read(ref _adoptionApprovedRevision);
    }

    /// <summary>
    /// Whether this table contains writes from a former leader site that never reached the current one. That is the case if the table is
    /// still in an earlier epoch, and has either diverged from the leader site or is ahead of it.
    /// </summary>
    private bool HasSurplusWrites(PullInterruption interruption) =>
        (interruption.IsDiverged || interruption.State == PullState.LeaderBehind) && group.Reader.Epoch < Epoch;

    /// <summary>
    /// Returns the minimum revision of a snapshot that can replace this table. If the table might have writes that the leader site lacks,
    /// first asks the leader site to jump past their revisions, so that clients never see a revision number reused.
    /// </summary>
    private async Task<long> NegotiateMinSnapshotRevisionAsync(long revision, bool hasSurplus, CancellationToken cancellationToken)
    {
        bool mayDiffer = hasSurplus || revision == Volatile.Read(ref _divergedRevision) || (Epoch.IsForced && group.Reader.Epoch < Epoch);
        // The catalogue needs no history break, because clients never see its revisions.
        bool hasBreak = mayDiffer && revision > 0 && name != LeaderSiteTables.CatalogueTableName
            && await site.RequestHistoryBreakAsync(name, incarnation.History, revision, cancellationToken).ConfigureAwait(false);
        if (group.Reader.IsErased)
            return group.Reader.CompactRevision;
        if (hasSurplus && !hasBreak)
            return 1;
        return revision + 1;
    }

    /// <summary>
    /// Flushes the changes that the leader site lacks. A fence is only a difference of histories, so it would be lost with them.
    /// </summary>
    private async Task FlushDivergedChangesAsync(PulledChangeProposer proposer, CancellationToken cancellationToken)
    {
        await proposer.DrainAsync().ConfigureAwait(false);
        await group.FlushIfSingleNodeAsync(cancellationToken).ConfigureAwait(false);
    }

    private void ClearDivergence()
    {
        Volatile.Write(ref _divergedRevision, 0);
        Volatile.Write(ref _adoptionApprovedRevision, 0);
    }

    /// <summary>
    /// Checks a message from the leader site. Returns why streaming must stop, such as a divergence or the need for a snapshot, or null if
    /// it can continue.
    /// </summary>
    private PullInterruption? FindInterruption(PulledItem item, long revision)
    {
        if (FindHistoryMismatch(item, revision) is { } mismatch)
            return mismatch;
        if (group.Reader.IsErased)
            return new PullInterruption(PullState.Snapshot, "this site had erased the table; fetching a snapshot");

        return item.Item switch
        {
            FeedItem.UseSnapshot useSnapshot => new PullInterruption(PullState.Snapshot, ExplainSnapshot(useSnapshot, revision)),
            FeedItem.Commands when revision == _revisionBeforeOversized => new PullInterruption(
                PullState.Snapshot, $"the changes after revision {revision} need more memory than this node has; fetching a snapshot"),
            FeedItem.LeaderBehind => new PullInterruption(PullState.LeaderBehind, ExplainLeaderBehind(item, revision)),
            _ => null,
        };
    }

    private PullInterruption? FindHistoryMismatch(PulledItem item, long revision)
    {
        if (!comparesHistory && item.Incarnation is { } other)
        {
            return new PullInterruption(
                PullState.Fenced,
                "fenced: this site has followed a leader site that runs Go Regatta, "
                    + $"but the one at this address does not (its history is {other.History:N}); check replication.leader-address");
        }

        if (item.Item is FeedItem.Diverged diverged)
        {
            if (revision == 0 && diverged.LeaderIncarnation == incarnation)
                return new(PullState.Snapshot, "the table began as a copy, such as a backup or a ring; fetching a snapshot");
            return ExplainMismatch(diverged.LeaderIncarnation, revision);
        }

        if (!comparesHistory)
            return null;
        if (item.Incarnation is not { } remote)
        {
            return new PullInterruption(
                PullState.Fenced,
                "fenced: the leader site sends no history id, because it runs Go Regatta, but this site's data came from a leader site "
                    + "that does not; check replication.leader-address");
        }

        return remote == incarnation ? null : ExplainMismatch(remote, revision);
    }

    private string ExplainSnapshot(FeedItem.UseSnapshot item, long revision)
    {
        if (item.Reason is { } reason)
            return $"the changes after revision {revision} cannot be applied here ({reason}); fetching a snapshot";
        if (revision > 0 && revision == Volatile.Read(ref _divergedRevision))
        {
            return $"the leader site's changes up to revision {revision} differ from this site's, and are no longer in its changelog; "
                + "a snapshot replaces this site's table";
        }

        string nextStep = snapshots is null ? "this site cannot fetch a snapshot from it" : "fetching a snapshot";
        return $"the leader site's changelog no longer has revision {revision + 1}, or that revision exceeds "
            + $"replication.max-recv-message-size-bytes; {nextStep}";
    }

    private string ExplainLeaderBehind(PulledItem item, long revision)
    {
        // A leader site that runs Go Regatta does not report its revision, so this message cannot include it.
        if (!comparesHistory)
        {
            return $"this site has revision {revision}, and the leader site does not: it has lost data, or is another leader site; "
                + "to follow it, start the nodes of this site with empty data directories";
        }

        return $"this site has revision {revision}, but the leader site only {item.LeaderSiteRevision}: "
            + "it was restored from an older backup, or is another leader site; waiting until it has caught up";
    }

    private PullInterruption ExplainMismatch(Incarnation remote, long revision)
    {
        const string Fenced = "fenced: the leader site's table is not the one that this site has replicated; ";
        if (remote.History != incarnation.History)
        {
            return new PullInterruption(
                PullState.Fenced,
                $"{Fenced}its history is {remote.History:N}, but here it is {incarnation.History:N}: it is another leader site, "
                    + "or was created again");
        }

        if (remote.Number > incarnation.Number)
            return new PullInterruption(
                PullState.CatchingUp,
                    "the leader site has deleted the table and created it again; waiting for its catalogue (list of tables)");
        if (remote.Number < incarnation.Number && group.Reader.Epoch < Epoch)
        {
            return new PullInterruption(
                PullState.CatchingUp,
                "another site leads now, and the leader site's table is the one that this site has replaced; "
                    + "waiting for its catalogue (list of tables)");
        }

        if (remote.Number < incarnation.Number)
        {
            return new PullInterruption(PullState.Fenced,
                $"{Fenced}its incarnation {remote.Number} is older than {incarnation.Number} at this site: "
                    + "the leader site was restored from an older backup");
        }

        return new PullInterruption(
            PullState.Fenced,
            $"{Fenced}its changes up to revision {revision} differ from this site's: "
                + "the leader site was restored from an older backup and has accepted writes since",
            IsDiverged: true);
    }

    /// <param name="IsDiverged">Both sites have the same table (it was not recreated), but their histories have diverged.</param>
    private readonly record struct PullInterruption(PullState State, string Reason, bool IsDiverged = false);
}
