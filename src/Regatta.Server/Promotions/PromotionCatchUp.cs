using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using static Regatta.Server.Promotions.TableCatchUp;

namespace Regatta.Server.Promotions;

/// <param name="Plan">The plan that was carried out.</param>
/// <param name="ClaimedLeaderSiteAddresses">The addresses of other nodes that claim to be in the leader site.</param>
/// <param name="FollowerSiteAddresses">The addresses of the remaining nodes that have answered.</param>
/// <param name="FetchedOrAbandonedIncarnations">The numbers of the tables that were fetched or given up.</param>
/// <param name="Fallbacks">By table name: the incarnation number of the old table to lead with, because no site has the new one.</param>
internal sealed record CatchUpResult(
    PromotionPlan Plan, Uri[] ClaimedLeaderSiteAddresses, Uri[] FollowerSiteAddresses, HashSet<long> FetchedOrAbandonedIncarnations,
    Dictionary<string, long> Fallbacks)
{
    /// <summary>An old table must jump past the revisions of the new one, even if those are ahead of the clock.</summary>
    public BreakFloors? Floors
    {
        get
        {
            if (Fallbacks.Count == 0)
                return null;
            return new BreakFloors(Default: 0, Plan.Tables.Where(static table => table.FallsBack)
                .ToDictionary(table => Fallbacks[table.Name], static table => (long)table.FormerLeaderRevision + 1));
        }
    }
}

/// <summary>
/// Catches this site up before a forced promotion. It asks all other sites for their revisions, and pulls any changes that are missing
/// here. It uses ordinary replication, so it is safe to interrupt and repeat. Thread-safe.
/// </summary>
internal sealed partial class PromotionCatchUp(
    TableRevisionInventory inventory, TableCatalogue catalogue, TableReconciler reconciler, ReconciledTables reconciled,
    ServedTables served, InitialSyncStore arrivals, IGroupHost groups, LeaderChangeNotifier leaders, AddresslessSites addressless,
    PromotionConsent consent, NewerDataFetcher newerData, TableCatchUp tableCatchUp, TimeProvider time, ILogger<PromotionCatchUp> logger)
{
    private const int MaxParallelPulls = 4;

    private static readonly TimeSpan ConflictCheckTimeout = TimeSpan.FromSeconds(3);

    /// <summary>The rest of this node's site may be healthy.</summary>
    public static ServerError NoQuorumError { get; } = ServerError.FailedPrecondition(
        $"{NotPromotedMessage}, because this node could not reach a majority of the site's nodes in time, or its disk has stalled. "
        + "Use another node, and see `regatta status`. If no node reaches a majority, start the missing nodes or promote another site");

    /// <summary>A site that is promoted without a quorum could believe that it leads, yet be unable to commit writes.</summary>
    public static async Task ThrowIfNoQuorumAsync(ITableGroup group, CallDeadline deadline)
    {
        if (await group.ReadBarrierAsync(deadline.Token) is { Succeeded: false } failed)
        {
            if (failed.Failure is GroupFailure.Stopped or GroupFailure.Overloaded)
                throw ServerError.FailedPrecondition($"{NotPromotedMessage}: {failed.Reason}").ToException();
            throw NoQuorumError.ToException();
        }
    }

    /// <exception cref="ServerException">This site is limited to a subset of the tables, so it cannot become the leader site.</exception>
    public void ThrowIfRestrictedByPlacement()
    {
        Placement? limit = reconciler.ReadPlacement() ?? served.Snapshot.Placement;
        if (limit is null)
            return;
        string problem = limit.IsSiteForgotten
            ? $"{NotPromotedMessage}, because it was removed with `regatta site forget`"
            : $"{NotPromotedMessage}: a leader site needs all tables, but this site has a site-tables limit ({limit})";
        throw ServerError.FailedPrecondition($"{problem}. Promote another site").ToException();
    }

    /// <summary>Waits until this node has applied everything that its site has committed, in the catalogue and in all tables.</summary>
    /// <exception cref="ServerException">The site has no majority.</exception>
    public async Task ReadBarrierOnAllTablesAsync(CallDeadline deadline)
    {
        await ThrowIfNoQuorumAsync(catalogue.Group, deadline);
        await reconciled.Changed.WaitUntilAsync(() => reconciled.IsCurrent, time, deadline.Token);
        ThrowIfRestrictedByPlacement();
        await Task.WhenAll(served.Snapshot.Tables.Select(table => ThrowIfNoQuorumAsync(table.Group, deadline)));
        // Wait until this node can serve every table. Otherwise the promotion would treat a temporarily unavailable table as missing.
        await leaders.Changed.WaitUntilAsync(
            () => served.Snapshot.Tables.All(static table => table.Group.UnavailableReason is null), time, deadline.Token);
    }

    /// <summary>Returns the plan that <see cref="RunAsync"/> would carry out, without changing anything.</summary>
    /// <exception cref="ServerException">The newest copy of a table conflicts with this site's.</exception>
    public async Task<PromotionPlan> PlanAsync(PromoteRequest request, CancellationToken deadline)
    {
        InventoryResult[] remotes = await QuerySitesAsync(alreadyQueried: [], request, deadline);
        InventoryResponse local = await inventory.GetWithLeaderSiteRevisionsAsync(deadline);
        TableCopyRanking copies = inventory.Compare(local, remotes, request.TrustSites);
        PromotionPlan plan = CreatePlan(copies, served.Snapshot.FaultsAndDamage(), remotes, request);
        inventory.ThrowIfSkipsUnknownSite(request.SkipSites, plan);
        HashSet<string> fetched =
            [.. plan.Tables.Where(static row => row is { BestSite: not "", Missing: "" }).Select(static row => row.Name)];
        using TimeLimit limit = new(ConflictCheckTimeout, time, deadline);
        await tableCatchUp.CheckForConflictAsync(
            catalogue.Group, catalogue.Incarnation, copies.Newest(local.Catalogue), remotes, limit.Token);
        await Task.WhenAll(
            from current in local.Tables
            let row = copies.FindFallback(current) ?? current
            let raft = FindGroup(row)
            where raft is not null && fetched.Contains(row.Name)
            select tableCatchUp.CheckForConflictAsync(raft, IncarnationOf(row), copies.Newest(row), remotes, limit.Token));
        DiscardedDataForecast forecast = new(copies, local, ReadLocalHash);
        ILookup<string, InventoryResponse> answers =
            remotes.Where(static node => node.Response is not null).ToLookup(static node => node.Site, static node => node.Response!);
        foreach (AskedSite site in plan.Sites.DistinctBy(static site => site.Name))
            site.Warnings.AddRange(forecast.Describe(answers[site.Name]));
        foreach (PlannedTable row in plan.Tables.Where(row => served.Snapshot.Find(row.Name)?.Group.Reader.LacksHistory == true))
            row.Warnings.Add("this site has not fetched the changes from before it joined, and will not be able to read or undo them");
        return plan;
    }

    /// <summary>Fetches the newest copy of the catalogue, and then of each table, from the trusted sites that answer.</summary>
    /// <exception cref="ServerException">A newer copy could not be fetched, or more data would be lost than the request allows.</exception>
    public async Task<CatchUpResult> RunAsync(PromoteRequest request, CallDeadline deadline)
    {
        List<InventoryResult> remotes = [];
        TableCopyInfo newest;
        // Repeat after pulling a newer catalogue, because it might list more sites or change which ones are trusted.
        do
        {
            remotes.RemoveAll(static node => node.Error == InventoryResult.NotAskedReason);
            remotes.AddRange(await QuerySitesAsync(remotes, request, deadline.Token));
            InventoryResponse before = inventory.GetLocal();
            newest = inventory.Compare(before, remotes, request.TrustSites).Newest(before.Catalogue);
            await tableCatchUp.PullAsync(catalogue.Group, catalogue.Incarnation, newest, remotes, deadline);
        }
        while (newest.Node is not null);

        await ReadBarrierOnAllTablesAsync(deadline);
        IReadOnlyDictionary<string, ServerError> faults = served.Snapshot.FaultsAndDamage();
        InventoryResponse local = await inventory.GetWithLeaderSiteRevisionsAsync(deadline.Token);
        TableCopyRanking copies = inventory.Compare(local, remotes, request.TrustSites);
        PromotionPlan plan = CreatePlan(copies, faults, remotes, request);
        ThrowIfBelowApprovedPlan(plan, request);
        consent.ThrowUnlessGiven(plan, request, voters: null);
        foreach (var alike in plan.Sites.Where(static site => site.Problem.Length > 0).GroupBy(static site => site.Problem))
            LogLeftOut(NameList.FormatNames([.. alike.Select(static site => site.Name)]), alike.Key);
        InventoryTable[] usable = [.. local.Tables.Where(table => !faults.ContainsKey(table.Name))];
        await Parallel.ForEachAsync(usable, new ParallelOptions { MaxDegreeOfParallelism = MaxParallelPulls }, async (current, _) =>
        {
            InventoryTable entry = copies.FindFallback(current) ?? current;
            if (copies.MinCompleteRevision(entry) is not { } completeRevision)
                return;
            ITableGroup group = FindGroup(entry) ?? throw TableChangedError(entry.Name);
            await tableCatchUp.PullAsync(group, IncarnationOf(entry), copies.Newest(entry), remotes, deadline);
            arrivals.RecordTargets([(group.GroupId, Math.Min(completeRevision, group.Reader.Revision))]);
        });
        IEnumerable<InventoryTable> fallbacks = usable.Select(copies.FindFallback).OfType<InventoryTable>();
        return new CatchUpResult(
            plan, [.. remotes.Where(static node => node.Response is { Leads: true }).Select(static node => node.Address)],
            [.. remotes.Where(static node => node is { Response.Leads: false, Caller: null }).Select(static node => node.Address)],
            [.. local.Tables.Select(static table => (long)table.Incarnation)],
            fallbacks.ToDictionary(static old => old.Name, static old => (long)old.Incarnation));
    }

    /// <summary>A leader site fetches nothing, so it would wait forever for a table that it has gained since its catch-up.</summary>
    /// <param name="incarnations">The numbers of the tables that were fetched or given up.</param>
    public void ThrowIfTableWasAdded(IEnumerable<long> incarnations)
    {
        if (catalogue.Read().Tables.ExceptBy(incarnations, static table => table.IncarnationNumber).FirstOrDefault() is { } added)
            throw TableChangedError(added.Name);
    }

    /// <summary>For each table of which no complete copy was found, returns the command that records its fallback, or removes it.</summary>
    /// <exception cref="ServerException">A table was created, or has become incomplete, since the catch-up.</exception>
    public IEnumerable<TableCommand> ChangesForMissingTables(CatchUpResult result)
    {
        ThrowIfTableWasAdded(result.FetchedOrAbandonedIncarnations);
        if (result.Plan.Tables.FirstOrDefault(table => table is { Missing: "", FallsBack: false }
            && served.Snapshot.Find(table.Name) is { IsInitialSyncDone: false }) is { } incomplete)
            throw TableChangedError(incomplete.Name);
        return
            from planned in result.Plan.Tables
            join table in catalogue.Read().Tables on planned.Name equals table.Name
            where planned.Missing.Length > 0 || planned.FallsBack
            select CreateChange(planned, table);

        TableCommand CreateChange(PlannedTable planned, CatalogueTable table)
        {
            if (!planned.FallsBack)
                return catalogue.CreateRemoveKeepingDataCommand(table, (long)planned.FormerLeaderRevision);
            long fallbackGroupId = CatalogueKeys.ToGroupId(result.Fallbacks[table.Name]);
            return TableCatalogue.CreateUpdateCommand(table with { FallbackGroupId = fallbackGroupId });
        }
    }

    private static ServerException TableChangedError(string name) =>
        new(ErrorKind.Aborted,
            $"table '{name}' was created, replaced or deleted during the promotion; {NotPromotedMessage}. Repeat the command");

    private static void ThrowIfBelowApprovedPlan(PromotionPlan plan, PromoteRequest request)
    {
        Dictionary<string, PlannedTable> current = plan.Tables.ToDictionary(static table => table.Name);
        foreach (PlannedTable planned in request.Planned.Where(static table => table.Missing.Length == 0))
        {
            // Every revision that was available when the promotion was planned must still be available. A table that the catalogue no
            // longer lists counts as deleted, and is skipped. An outdated catalogue cannot hide a table this way, because this loop checks
            // the catalogue's own revision too.
            if (current.TryGetValue(planned.Name, out PlannedTable? table)
                && (table.BestRevision < planned.BestRevision || table.Missing.Length > 0))
            {
                throw ServerError.FailedPrecondition(
                    $"the plan for this promotion expected revision {planned.BestRevision} of table '{planned.Name}', "
                    + $"but no reachable site has it now; {NotPromotedMessage}. Repeat the command to see what is still available")
                    .ToException();
            }
        }
    }

    private async Task<InventoryResult[]> QuerySitesAsync(
        IEnumerable<InventoryResult> alreadyQueried, PromoteRequest request, CancellationToken deadline)
    {
        InventoryResult[] answers =
            await addressless.WaitWithAsync(inventory.QuerySitesAsync(alreadyQueried, request, deadline), request, deadline);
        return [.. answers, .. await newerData.ListCallersAsync(answers.Concat(alreadyQueried), request.SkipSites, deadline)];
    }

    private PromotionPlan CreatePlan(
        TableCopyRanking copies, IReadOnlyDictionary<string, ServerError> faults, IEnumerable<InventoryResult> remotes,
        PromoteRequest request)
    {
        PromotionPlan plan = copies.CreatePlan(faults);
        IEnumerable<string> answered = remotes.Where(static node => node.Response is not null).Select(static node => node.Site);
        plan.Sites.AddRange(addressless.Describe(copies, answered, request.SkipSites));
        newerData.AddTo(plan, remotes, request.SkipSites);
        return plan;
    }

    private Incarnation IncarnationOf(InventoryTable table) => new(catalogue.HistoryId, (long)table.Incarnation);

    /// <summary>Returns the Raft group of a served table, or of the old table that it replaces. Null if this node has neither.</summary>
    private ITableGroup? FindGroup(InventoryTable row)
    {
        ServedTable? table = served.Snapshot.Find(row.Name);
        if (table?.Incarnation == IncarnationOf(row))
            return table.Group;
        // The old table's DeletionAwareGroup could refuse the puller.
        bool isPredecessor = table?.Predecessor?.Incarnation == IncarnationOf(row);
        return isPredecessor && groups.TryGet(CatalogueKeys.ToGroupId((long)row.Incarnation), out ITableGroup? group) ? group : null;
    }

    private ByteString ReadLocalHash(InventoryTable row, long revision)
    {
        ITableGroup? group = row.Name == LeaderSiteTables.CatalogueTableName ? catalogue.Group : FindGroup(row);
        return group is null ? ByteString.Empty : TableRevisionInventory.ReadChainHash(group, revision);
    }

    [LoggerMessage(LogLevel.Warning, "Forced promotion copies no data from site {Site}: {Reason}")]
    private partial void LogLeftOut(string site, string reason);
}
