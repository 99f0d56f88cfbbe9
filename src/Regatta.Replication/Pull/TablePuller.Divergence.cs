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
    private long _forkedAt;

    /// <summary>
    /// The table's revision when the operator agreed to replace it with the leader site's copy, or 0 if the operator has not agreed.
    /// </summary>
    private long _adopts;

    /// <summary>
    /// Lets the puller replace this diverged table with a snapshot from the leader site. The permission applies once, and only at the
    /// table's current revision. It lapses if replication resumes, the leader site is restored to an older state, or another puller takes
    /// over.
    /// </summary>
    /// <returns>
    /// Null if the request is accepted, in which case the puller keeps trying until the table is replaced. Otherwise the reason why the
    /// table cannot be replaced.
    /// </returns>
    public string? Adopt()
    {
        long revision = group.Reader.Revision;
        if (revision == 0 || Volatile.Read(ref _forkedAt) != revision)
        {
            return _current.State == PullState.Fenced
                ? "the table cannot be adopted, because the leader site's table has a different incarnation (same name, but created "
                    + "separately); "
                    + "to follow another leader site, start the nodes with empty data directories"
                : "the table is not fenced: there is nothing to adopt, because no conflict with the leader site has stopped "
                    + "its replication";
        }

        Volatile.Write(ref _adopts, revision);
        return null;
    }

    /// <summary>
    /// Returns true if the table has diverged and the operator has agreed to replace it with the leader site's copy. The agreement counts
    /// only if the table's revision has not changed since. Also records the revision of a diverged table.
    /// </summary>
    private bool IsAdoptionOrdered(Interruption interruption, long revision)
    {
        if (interruption.IsFork)
            Volatile.Write(ref _forkedAt, revision);
        else if (interruption.State == PullState.LeaderBehind)
            Volatile.Write(ref _adopts, 0);
        return interruption.IsFork && revision > 0 && revision == Volatile.Read(ref _adopts);
    }

    /// <summary>
    /// Whether this table contains writes from a former leader site that never reached the current one. That is the case if the table is
    /// still in an earlier epoch, and has either diverged from the leader site or is ahead of it.
    /// </summary>
    private bool IsSurplus(Interruption interruption) =>
        (interruption.IsFork || interruption.State == PullState.LeaderBehind) && group.Reader.Epoch < Epoch;

    /// <summary>
    /// Returns the minimum revision of a snapshot that can replace this table. If the table might have writes that the leader site lacks,
    /// first asks the leader site to jump past their revisions, so that clients never see a revision number reused.
    /// </summary>
    private async Task<long> LeastRevisionAsync(long revision, bool givesUp, CancellationToken cancellationToken)
    {
        bool mayDiffer = givesUp || revision == Volatile.Read(ref _forkedAt) || (Epoch.IsForced && group.Reader.Epoch < Epoch);
        // The catalogue needs no history break, because clients never see its revisions.
        bool isAbove = mayDiffer && revision > 0 && name != LeaderSiteTables.Catalogue
            && await site.BreakAsync(name, incarnation.History, revision, cancellationToken).ConfigureAwait(false);
        return group.Reader.IsErased ? group.Reader.Compacted : givesUp && !isAbove ? 1 : revision + 1;
    }

    /// <summary>
    /// Flushes the changes that the leader site lacks. A fence is only a difference of histories, so it would be lost with them.
    /// </summary>
    private async Task KeepFenceAsync(PullWindow window, CancellationToken cancellationToken)
    {
        await window.DrainAsync().ConfigureAwait(false);
        await group.FlushIfAloneAsync(cancellationToken).ConfigureAwait(false);
    }

    private void ClearFork()
    {
        Volatile.Write(ref _forkedAt, 0);
        Volatile.Write(ref _adopts, 0);
    }

    /// <summary>
    /// Checks a message from the leader site. Returns why streaming must stop, such as a divergence or the need for a snapshot, or null if
    /// it can continue.
    /// </summary>
    private Interruption? FindInterruption(PulledItem item, long revision) => item.Item switch
    {
        _ when !comparesHistory && item.Incarnation is { } other => new Interruption(
            PullState.Fenced,
            "fenced: this site has followed a leader site that runs Go Regatta, "
                + $"but the one at this address does not (its history is {other.History:N}); check replication.leader-address"),
        FeedItem.Diverged { Theirs: var same } when revision == 0 && same == incarnation =>
            new Interruption(PullState.Snapshot, "the table began as a copy, such as a backup or a ring; fetching a snapshot"),
        FeedItem.Diverged { Theirs: var theirs } => Difference(theirs, revision),
        _ when comparesHistory && item.Incarnation is null =>
            new Interruption(PullState.Fenced,
                "fenced: the leader site sends no history id, because it runs Go Regatta, but this site's data came from a leader site "
                + "that does not; check replication.leader-address"),
        _ when comparesHistory && item.Incarnation is { } theirs && theirs != incarnation => Difference(theirs, revision),
        _ when group.Reader.IsErased => new Interruption(PullState.Snapshot, "this site had erased the table; fetching a snapshot"),
        FeedItem.UseSnapshot when revision > 0 && revision == Volatile.Read(ref _forkedAt) => new Interruption(
            PullState.Snapshot,
            $"the leader site's changes up to revision {revision} differ from this site's, and are no longer in its changelog; "
                + "a snapshot replaces this site's table"),
        FeedItem.UseSnapshot => new Interruption(
            PullState.Snapshot,
            $"the leader site's changelog no longer has revision {revision + 1}; "
                + (snapshots is null ? "this site cannot fetch a snapshot from it" : "fetching a snapshot")),
        // A leader site that runs Go Regatta does not report its revision, so this message cannot include it.
        FeedItem.LeaderBehind when !comparesHistory => new Interruption(
            PullState.LeaderBehind,
            $"this site has revision {revision}, and the leader site does not: it has lost data, or is another leader site; "
                + "to follow it, start the nodes of this site with empty data directories"),
        FeedItem.LeaderBehind => new Interruption(
            PullState.LeaderBehind,
            $"this site has revision {revision}, but the leader site only {item.LeaderSiteRevision}: it was restored from an older backup, "
                + "or is another leader site; waiting until it has caught up"),
        _ => null,
    };

    private Interruption Difference(Incarnation theirs, long revision)
    {
        const string Fenced = "fenced: the leader site's table is not the one that this site has replicated; ";
        if (theirs.History != incarnation.History)
        {
            return new Interruption(
                PullState.Fenced,
                $"{Fenced}its history is {theirs.History:N}, but here it is {incarnation.History:N}: it is another leader site, "
                    + "or was created again");
        }

        if (theirs.Number > incarnation.Number)
            return new Interruption(
                PullState.CatchingUp,
                    "the leader site has deleted the table and created it again; waiting for its catalogue (list of tables)");
        return theirs.Number < incarnation.Number
            ? new Interruption(PullState.Fenced,
                $"{Fenced}its incarnation {theirs.Number} is older than {incarnation.Number} at this site: "
                    + "the leader site was restored from an older backup")
            : new Interruption(
                PullState.Fenced,
                $"{Fenced}its changes up to revision {revision} differ from this site's: "
                    + "the leader site was restored from an older backup and has accepted writes since",
                IsFork: true);
    }

    /// <summary>Why the change stream from the leader site cannot continue, and the state to report for it.</summary>
    /// <param name="IsFork">Both sites have the same table (it was not recreated), but their histories have diverged.</param>
    private readonly record struct Interruption(PullState State, string Reason, bool IsFork = false);
}
