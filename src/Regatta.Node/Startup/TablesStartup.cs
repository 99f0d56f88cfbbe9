using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Node.Options;
using Regatta.RaftLog;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Membership;
using Regatta.Server.Promotions;
using Regatta.Server.Promotions.Gossip;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Site;

namespace Regatta.Node.Startup;

/// <summary>
/// The startup step that opens the site's tables on this node. At the leader site it also creates missing tables that are listed
/// in <c>tables.names</c>, or have a port in <c>etcd.listen</c>.
/// </summary>
internal sealed partial class TablesStartup(
    NodeDirectory directory, IGroupHost groups, TableCatalogue catalogue, TableReconciler reconciler, ReconciledTables reconciled,
    ServedTables served, SiteLeadership leadership, GossipScheduler gossip, PrefilledTableCreator creator, NodeOptions options,
    StartupStatus progress, StartupCheck check, WriteGate gate, StartupLeadershipTransfer transfer, FirstAccessRules firstRules,
    TimeProvider time, ILogger<TablesStartup> logger)
{
    // `regatta release init` creates the draft tables of staged releases (NAME@draft).
    private IEnumerable<string> ConfiguredTables => options.TablesNames.Union(
        options.Etcd.Ports.Select(static port => port.Table).Where(static name => !StagedTableNames.IsDraft(name)));

    /// <summary>
    /// Opens the tables. A table that cannot be opened is recorded as a fault and does not fail the startup. Without a quorum, the node
    /// serves its local data if that is safe, and <see cref="RunAsync"/> finishes the startup later.
    /// </summary>
    public async Task OpenTablesAsync(CancellationToken cancellationToken)
    {
        groups.Membership.GetLastGroupId = GetLastGroupId;
        progress.Report(DescribeQuorumWait);
        while (!await TryBarrierAsync(catalogue.Group, cancellationToken))
        {
            if (directory.MayLackWrites || directory.HasPendingAdministrator || !await reconciler.TryServeLocalAsync(cancellationToken))
                continue;
            served.IsServingBeforeQuorum = true;
            LogNoMajority();
            await gossip.GossipAtStartupAsync(cancellationToken);
            return;
        }

        await WriteFirstRulesAsync(cancellationToken);
        await transfer.RunDuringAsync(RunQuorumStepsAsync(cancellationToken));
    }

    /// <summary>
    /// Opens and closes the node's tables to match the catalogue, until cancelled. Call this after <see cref="OpenTablesAsync"/>.
    /// </summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        try
        {
            if (served.IsServingBeforeQuorum)
            {
                await BarrierAsync(catalogue.Group, cancellationToken);
                await RunQuorumStepsAsync(cancellationToken);
                served.IsServingBeforeQuorum = false;
            }

            await WorkLoop.RunAllAsync([reconciler.RunAsync, check.RunAsync, ChangeCatalogueAfterSurveyAsync], cancellationToken);
        }
        finally
        {
            reconciled.FailWaiters();
        }
    }

    /// <summary>Runs before the node opens its ports, so a site with a first administrator is never open.</summary>
    private async Task WriteFirstRulesAsync(CancellationToken cancellationToken)
    {
        if (directory.ReadPendingAdministrator() is not { } request)
            return;
        while (catalogue.Read(AccessRecords.Read).IsUnrestricted)
        {
            ProposalOutcome outcome = await catalogue.Group.ProposeAsync(firstRules.CreateCommand(request), cancellationToken);
            cancellationToken.ThrowIfCancellationRequested();
            if (outcome.Failure is not (GroupFailure.None or GroupFailure.NoLeader or GroupFailure.Unknown))
                throw new IOException($"the first access rule could not be written: {outcome.Reason}");
            await BarrierAsync(catalogue.Group, cancellationToken);
        }

        directory.SetPendingAdministrator(null);
    }

    /// <summary>Runs the startup steps that need a quorum. Call it after a read barrier has brought the catalogue up to date.</summary>
    private async Task RunQuorumStepsAsync(CancellationToken cancellationToken)
    {
        // First ask the other sites whether one of them was promoted to leader site while this site was down.
        await gossip.GossipAtStartupAsync(cancellationToken);
        progress.Report("opening the tables");
        // Before creating tables, quarantine any Raft groups that are on disk but not in the catalogue. Otherwise a new table could get the
        // same id as one of those groups.
        await reconciler.ReconcileAsync(cancellationToken);
        progress.Report(DescribeQuorumWait);
        CatalogueState state = catalogue.Read();
        served.HasPendingStartupChanges = leadership.IsLeaderSite && !(ConfiguredTables.All(state.HasTable) && state.Restores.IsEmpty);
        if (served.HasPendingStartupChanges && !check.NeedsSurvey)
        {
            await ChangeCatalogueAsync(cancellationToken);
            served.HasPendingStartupChanges = false;
        }

        progress.Report("opening the tables");
        await reconciler.ReconcileAsync(cancellationToken);
        // If this node is recovering from a lost disk, make it a full member again once all tables are open. By then it has fetched
        // everything that it acknowledged before the loss.
        if (served.Snapshot.Faults.Count == 0)
            directory.CompleteRecovery();
        directory.CompleteStartFromCopy();
        await check.FinishIfNoSurveyNeededAsync(cancellationToken);
    }

    private Task ChangeCatalogueAfterSurveyAsync(CancellationToken stopping) => WorkLoop.RunAsync(
        async token =>
        {
            if (served.HasPendingStartupChanges && gate.StartupBlock is null)
            {
                await ChangeCatalogueAsync(token);
                await reconciled.Changed.WaitUntilAsync(() => reconciled.IsCurrent, time, token);
                served.HasPendingStartupChanges = false;
            }

            return Timeout.InfiniteTimeSpan;
        },
        [leadership.Changed], time, logger, stopping);

    private async Task ChangeCatalogueAsync(CancellationToken cancellationToken)
    {
        await CreateConfiguredTablesAsync(cancellationToken);
        if (options.TablesEnabled && leadership.IsLeaderSite)
            await creator.CleanUpAtStartupAsync(cancellationToken);
    }

    /// <summary>
    /// Returns the highest Raft group id in the catalogue, or null if this node has not opened all tables yet. See
    /// <see cref="ISiteMembership.GetLastGroupId"/>.
    /// </summary>
    private long? GetLastGroupId()
    {
        try
        {
            CatalogueState state = catalogue.Read();
            if (reconciled.CatalogueRevision >= state.Revision && served.Snapshot.Faults.Count == 0)
                return state.TablesIncludingRestores.Select(static table => table.GroupId).DefaultIfEmpty().Max();
            return null;
        }
        catch (TableClosedException)
        {
            // The node is shutting down.
            return null;
        }
    }

    private string DescribeQuorumWait()
    {
        int peerCount = groups.PeerRpc.Nodes.Length - 1;
        // The number of additional nodes that must become reachable to form a quorum.
        int missing = ((peerCount + 1) / 2) - (peerCount - groups.PeerRpc.UnreachableNodeDescriptions.Length);
        if (missing > 0)
            return $"waiting for {missing} of {peerCount} other nodes to form a majority";
        return "waiting for a leader of the catalogue";
    }

    private async Task CreateConfiguredTablesAsync(CancellationToken cancellationToken)
    {
        foreach (string name in ConfiguredTables)
        {
            if (catalogue.Find(name) is not null)
                continue;
            if (catalogue.Read().Tables.Length >= options.OpenFiles.MaxTables)
            {
                // Skip this table and serve the others: reaching the table limit must not prevent the node from starting.
                LogNotCreated(name, TableCountLimit.TooManyTablesMessage(options.RaftNodeId, options.OpenFiles.MaxTables));
                continue;
            }

            // Retrying is safe: if an earlier attempt created the table, the name is taken and no second table is created.
            while (leadership.IsLeaderSite && catalogue.Find(name) is null)
            {
                ProposalOutcome outcome = await catalogue.CreateAsync(name, catalogue.Epoch.Number, cancellationToken);
                cancellationToken.ThrowIfCancellationRequested();
                if (outcome.Failure is not (GroupFailure.None or GroupFailure.NoLeader or GroupFailure.Unknown))
                    throw new IOException($"table '{name}' (listed in tables.names or etcd.listen) could not be created: {outcome.Reason}");
                await BarrierAsync(catalogue.Group, cancellationToken);
            }
        }
    }

    private static async Task BarrierAsync(ITableGroup group, CancellationToken cancellationToken)
    {
        while (!await TryBarrierAsync(group, cancellationToken))
        {
            // Wait until enough other nodes have started.
        }
    }

    /// <returns>False if the Raft group has had no leader for several seconds.</returns>
    private static async Task<bool> TryBarrierAsync(ITableGroup group, CancellationToken cancellationToken)
    {
        BarrierOutcome outcome = await group.ReadBarrierAsync(cancellationToken);
        cancellationToken.ThrowIfCancellationRequested();
        if (outcome.Succeeded || (outcome.Failure == GroupFailure.NoLeader && group.Fault is null))
            return outcome.Succeeded;
        throw new NodeStartException(
            $"the node cannot start, because the catalogue (Raft group {group.GroupId}) cannot be read: {outcome.Reason}");
    }

    [LoggerMessage(LogLevel.Warning,
        "Node starts without a majority: it answers serializable reads from its own disk, with unknown staleness. "
            + "If the other nodes are lost for good, see `regatta site recover`")]
    private partial void LogNoMajority();

    [LoggerMessage(LogLevel.Error, "Table {Table} of tables.names was not created: {Reason}")]
    private partial void LogNotCreated(string table, string reason);
}
