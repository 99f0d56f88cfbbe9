using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Replication.Pull;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Sites.Promotions;

/// <param name="Plan">The plan that was carried out.</param>
/// <param name="Leading">The addresses of other nodes that claim to be in the leader site.</param>
/// <param name="Incarnations">The numbers of the tables that were fetched or given up.</param>
internal sealed record CatchUpResult(PromotionPlan Plan, Uri[] Leading, HashSet<long> Incarnations);

/// <summary>
/// Catches this site up before a forced promotion. It asks all other sites for their revisions, and pulls any changes that are missing
/// here. It uses ordinary replication, so it is safe to interrupt and repeat. Thread-safe.
/// </summary>
internal sealed partial class PromotionCatchUp(
    SiteInventory inventory, TableCatalogue catalogue, TableReconciler reconciler, ServedTables served, ArrivalStore arrivals,
    IRemoteSites sites, IGroupHost groups, GroupLeaders leaders, ServerOptions options, TimeProvider time,
    SiteLeadership leadership, ILogger<PromotionCatchUp> logger)
{
    private const int Parallelism = 4;

    private const int MostSnapshotAttempts = 3;

    private const string NotPromoted = "this site was not promoted";

    // The promotion fails if the site that we are copying from stays unreachable for this long.
    private static readonly TimeSpan Patience = TimeSpan.FromSeconds(10);

    /// <summary>The refusal of a node that cannot commit entries. The rest of its site may be healthy.</summary>
    public static ServerError NoMajority { get; } = ServerError.Precondition(
        $"{NotPromoted}, because this node could not reach a majority of the site's nodes in time, or its disk has stalled. "
        + "Use another node, and see `regatta status`. If no node reaches a majority, start the missing nodes or promote another site");

    /// <summary>
    /// Runs a read barrier, and throws if the group has no quorum. A site that is promoted without a quorum could believe that it leads,
    /// yet be unable to commit writes.
    /// </summary>
    public static async Task ThrowWithoutMajorityAsync(ITableGroup group, CallDeadline deadline)
    {
        if (await group.ReadBarrierAsync(deadline.Token) is { Succeeded: false } failed)
        {
            if (failed.Failure is GroupFailure.Stopped or GroupFailure.Overloaded)
                throw ServerError.Precondition($"{NotPromoted}: {failed.Reason}").ToException();
            throw NoMajority.ToException();
        }
    }

    /// <exception cref="ServerException">This site is limited to a subset of the tables, so it cannot become the leader site.</exception>
    public void ThrowIfLimited()
    {
        if (served.Snapshot.Placement is { } limit)
            throw ServerError.Precondition(limit.IsForgotten
                ? $"{NotPromoted}, because it was removed with `regatta site forget`. Promote another site"
                : $"{NotPromoted}: a leader site needs all tables, but this site has a site-tables limit ({limit}). Promote another site")
                .ToException();
    }

    /// <summary>Waits until this node has applied everything that its site has committed, in the catalogue and in all tables.</summary>
    /// <exception cref="ServerException">The site has no majority.</exception>
    public async Task BarrierAsync(CallDeadline deadline)
    {
        await ThrowWithoutMajorityAsync(catalogue.Group, deadline);
        await reconciler.Passed.UntilAsync(() => reconciler.IsCurrent, time, deadline.Token);
        ThrowIfLimited();
        await Task.WhenAll(served.Snapshot.Tables.Select(table => ThrowWithoutMajorityAsync(table.Group, deadline)));
        // Wait until this node can serve every table. Otherwise the promotion would treat a temporarily unavailable table as missing.
        await leaders.Changed.UntilAsync(() => served.Snapshot.Tables.All(static one => one.Group.Withheld is null), time, deadline.Token);
    }

    /// <summary>Returns the plan that <see cref="RunAsync"/> would carry out, without changing anything.</summary>
    public async Task<PromotionPlan> PlanAsync(PlanPromotionRequest request, CancellationToken deadline)
    {
        AskedNode[] others = await inventory.AskAsync(before: [], request.SkipSites, deadline);
        KnownCopies copies = inventory.Compare(await inventory.OwnAsync(deadline), others, request.TrustSites);
        return copies.Plan(served.Snapshot.FaultsAndDamage());
    }

    /// <summary>Fetches the newest copy of the catalogue, and then of each table, from the trusted sites that answer.</summary>
    /// <exception cref="ServerException">A newer copy could not be fetched, or more data would be lost than the request allows.</exception>
    public async Task<CatchUpResult> RunAsync(PromoteRequest request, CallDeadline deadline)
    {
        List<AskedNode> others = [];
        KnownCopy newest;
        // Repeat after pulling a newer catalogue, because it might list more sites or change which ones are trusted.
        do
        {
            others.AddRange(await inventory.AskAsync(others, request.SkipSites, deadline.Token));
            InventoryResponse before = inventory.Local();
            newest = inventory.Compare(before, others, request.TrustSites).Best(before.Catalogue);
            await PullAsync(catalogue.Group, catalogue.Incarnation, newest, others, deadline);
        }
        while (newest.Node is not null);

        await BarrierAsync(deadline);
        IReadOnlyDictionary<string, ServerError> faults = served.Snapshot.FaultsAndDamage();
        InventoryResponse own = await inventory.OwnAsync(deadline.Token);
        KnownCopies copies = inventory.Compare(own, others, request.TrustSites);
        PromotionPlan plan = copies.Plan(faults);
        ThrowUnlessAccepted(plan, request);
        foreach (AskedSite site in plan.Sites.Where(static site => site.Problem.Length > 0))
            LogLeftOut(site.Name, site.Problem);
        await Parallel.ForEachAsync(own.Tables, new ParallelOptions { MaxDegreeOfParallelism = Parallelism }, async (listed, _) =>
        {
            if (faults.ContainsKey(listed.Name) || copies.CompleteAt(listed) is not { } complete)
                return;
            if (served.Snapshot.Find(listed.Name) is not { } table || table.Incarnation.Number != (long)listed.Incarnation)
                throw TableChanged(listed.Name);
            await PullAsync(table.Group, table.Incarnation, copies.Best(listed), others, deadline);
            arrivals.Hear([(table.Group.GroupId, Math.Min(complete, table.Group.Reader.Revision))]);
        });
        return new CatchUpResult(
            plan, [.. others.Where(static node => node.Answer is { Leads: true }).Select(static node => node.Address)],
            [.. own.Tables.Select(static table => (long)table.Incarnation)]);
    }

    /// <summary>Returns the commands that remove the tables of which no complete copy was found.</summary>
    /// <exception cref="ServerException">
    /// The catalogue has gained a table since the catch-up. A leader site fetches nothing, and would wait for that table forever.
    /// </exception>
    public IEnumerable<TableCommand> RemovalsOfMissingTables(CatchUpResult result)
    {
        CatalogueState state = catalogue.Read();
        if (state.Tables.FirstOrDefault(table => !result.Incarnations.Contains(table.Number)) is { } added)
            throw TableChanged(added.Name);
        return
            from planned in result.Plan.Tables
            join table in state.Tables on planned.Name equals table.Name
            where planned.Missing.Length > 0
            select catalogue.CreateForgetCommand(table, (long)planned.FormerLeaderRevision);
    }

    private static ServerException TableChanged(string name) =>
        new(ErrorKind.Aborted, $"table '{name}' was created, replaced or deleted during the promotion; {NotPromoted}. Repeat the command");

    private static void ThrowUnlessAccepted(PromotionPlan plan, PromoteRequest request)
    {
        PlannedTable[] all = [.. plan.Tables.Where(static table => table.Missing.Length > 0)];
        if (all.FirstOrDefault(table => !request.GiveUpTables.Contains(table.Name)) is { } first)
        {
            throw ServerError.Precondition(
                $"{NotPromoted}, because it would lose table '{first.Name}': {first.Missing}. Promote another site, "
                + "or accept the loss of every affected table with --give-up-tables "
                + $"{string.Join(',', all.Select(static table => table.Name))}").ToException();
        }

        Dictionary<string, PlannedTable> now = plan.Tables.ToDictionary(static table => table.Name);
        foreach (PlannedTable planned in request.Planned.Where(static table => table.Missing.Length == 0))
        {
            // Every revision that was available when the promotion was planned must still be available. A table that the catalogue no
            // longer lists counts as deleted, and is skipped. An outdated catalogue cannot hide a table this way, because this loop checks
            // the catalogue's own revision too.
            if (now.TryGetValue(planned.Name, out PlannedTable? table)
                && (table.BestRevision < planned.BestRevision || table.Missing.Length > 0))
            {
                throw ServerError.Precondition(
                    $"the plan for this promotion expected revision {planned.BestRevision} of table '{planned.Name}', "
                    + $"but no reachable site has it now; {NotPromoted}. Repeat the command to see what is still available").ToException();
            }
        }
    }

    private async Task PullAsync(ITableGroup group, Incarnation incarnation, KnownCopy best, List<AskedNode> others, CallDeadline deadline)
    {
        if (best.Node is not { } node)
            return;
        string name = best.State.Name;
        LogCatchingUp(name, group.Reader.Revision, best.Position.Revision, node.Site);
        IRemoteSites source = sites.SourceAt(node.Address);
        using LeaderSiteSnapshots snapshots = new(groups, source, leadership, options);
        // Never replace this site's catalogue with a snapshot from a later epoch. Access that was revoked here could come back, and no
        // leader site is available to revoke it again.
        bool keepsOwn = group.GroupId == CatalogueKeys.CatalogueGroup && group.Reader.Revision > 0
            && group.Reader.Epoch < best.Position.Epoch;
        Signal interrupted = new();
        TablePuller puller = new(
            group, name, incarnation, comparesHistory: true, source, new PullOptions(), Random.Shared, time, logger,
            keepsOwn ? null : snapshots)
        {
            Epoch = best.Position.Epoch,
            StreamEnded = interrupted.Raise,
        };
        using CancellationTokenSource ending = new();
        Task pulling = puller.RunAsync(ending.Token);
        try
        {
            long reached = time.GetTimestamp();
            while (true)
            {
                NextChange next = new();
                next.Of(interrupted);
                next.Of(group);
                if ((group.Reader.Epoch, group.Reader.Revision).CompareTo(best.Position) >= 0)
                    return;
                PullStatus status = puller.Status;
                if (status.State != PullState.LeaderUnreachable)
                    reached = time.GetTimestamp();
                if (keepsOwn && status.State == PullState.Snapshot)
                {
                    throw ServerError.Precondition(
                        $"{NotPromoted}: site {node.Site} is in a later epoch, "
                        + "and catching up from it would overwrite this site's table list and access rules. To promote this site anyway, "
                        + $"add --skip-sites {node.Site}; writes that only {node.Site} has will be lost. Or promote {node.Site} instead; "
                        + "this site's changes to the table list and access rules may then be lost").ToException();
                }

                if (status.State == PullState.Fenced)
                {
                    // The histories have diverged, so a retry cannot help. The suggested --skip-sites also lists the other sites, because
                    // they usually have the same conflicting writes.
                    throw ServerError.Precondition(
                        $"{NotPromoted}: it and site {node.Site} have conflicting writes in table '{name}', probably because one of them "
                        + $"was restored from an older backup or disk copy. Only one version can be kept. To keep that of {node.Site}, "
                        + $"promote {node.Site}. To keep this site's writes instead, add --skip-sites "
                        + $"{string.Join(',', others.Select(static one => UntrustedText.Argument(one.Site)).Distinct())}")
                        .ToException();
                }

                if (status.State is PullState.LeaderBehind or PullState.Refused || pulling.IsCompleted
                    || puller.SnapshotAttempts > MostSnapshotAttempts || time.GetElapsedTime(reached) > Patience
                    || deadline.Token.IsCancellationRequested)
                {
                    throw ServerError.Precondition(
                        $"{NotPromoted}: site {node.Site} has revision {best.Position.Revision} of table '{name}', "
                        + $"but this site could catch up only to revision {group.Reader.Revision} "
                        + $"({(status.Reason.Length > 0 ? status.Reason : "replication stopped or timed out")}). "
                        + $"Repeat the command to continue catching up, or add --skip-sites {node.Site} "
                        + "to discard the remaining writes").ToException();
                }

                await next.WaitAsync(NextChange.Unsignalled, time, deadline.Token);
            }
        }
        finally
        {
            await ending.CancelAsync();
            await pulling;
        }
    }

    [LoggerMessage(LogLevel.Warning, "Forced promotion copies no data from site {Site}: {Reason}")]
    private partial void LogLeftOut(string site, string reason);

    [LoggerMessage(LogLevel.Information, "Table {Table} catches up from revision {Revision} to {Best} of site {Site}, for a promotion")]
    private partial void LogCatchingUp(string table, long revision, long best, string site);
}
