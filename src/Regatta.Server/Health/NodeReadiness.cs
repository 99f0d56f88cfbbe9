using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Disks;
using Regatta.Tables.Hosting;
using static Regatta.Server.Health.NodeProblem;

namespace Regatta.Server.Health;

/// <summary>
/// Finds this node's <see cref="NodeProblem">problems</see>. The node is ready if none of them blocks readiness. Thread-safe; cheap enough
/// to be called several times a second.
/// </summary>
internal sealed class NodeReadiness(
    ServedTables served, IGroupHost groups, SiteFollower follower, InitialSyncTracker initialSync, StartupStatus progress,
    SiteLeadership leadership, WriteGate gate, ReconciledTables reconciled, NodeStallDetector stalls, TimeProvider time)
{
    private const int MaxListedTables = 10;

    /// <summary>Whether this node has stopped serving requests for good.</summary>
    public bool IsStopping => served.CloseError is not null;

    /// <summary>Free disk space of the site's nodes, as far as this node knows it.</summary>
    public IReadOnlyList<NodeDiskStatus> Disks => groups.NodeDisks;

    public int UnreachableNodeCount => groups.PeerRpc.UnreachableNodeDescriptions.Length;

    /// <summary>Returns the problems that keep this node from accepting writes to one or more tables. Empty if it is ready.</summary>
    /// <param name="includeDisk">Whether a <see cref="DiskShortage"/> counts.</param>
    public IReadOnlyList<NodeProblem> GetNotReadyReasons(bool includeDisk = true) =>
        [.. FindProblems().Where(problem => problem.BlocksReadiness && (includeDisk || problem is not DiskShortage))];

    /// <summary>Returns the problems that an operator should know even if the node is ready.</summary>
    public IEnumerable<NodeProblem> GetWarnings() => FindProblems().Where(static problem =>
        problem is LowDisk or TableOverdue or ReplicationCycle { HasUpstream: true } or Stalled { Impairment.Cause: StallCause.Disk });

    /// <summary>Whether this node is ready to serve a table. Null if there is no such table.</summary>
    public bool? IsReady(string name)
    {
        ServedTableSet tables = served.Snapshot;
        if (tables.Find(name) is not { } table)
            return tables.Faults.ContainsKey(name) ? false : null;
        if (IsStopping || groups.DiskShortage is not null || stalls.HasHealthierPeer)
            return false;
        if (FaultOf(table) is not null || table.Group.LeaderNodeId == 0)
            return false;
        return table.IsInitialSyncDone || table.ReadablePredecessor is not null;
    }

    /// <summary>Returns all current problems, in the order in which they are shown.</summary>
    public IReadOnlyList<NodeProblem> FindProblems()
    {
        // While the node starts or stops, that is the only reason why it is not ready.
        List<NodeProblem> problems = [.. FindLifecycleProblems()];
        bool isRunning = problems.Count == 0;
        if (isRunning)
            problems.AddRange(FindServingProblems());

        bool lacksLeaders = problems.Exists(static problem => problem is TablesLeaderless);
        foreach (string peer in groups.PeerRpc.UnreachableNodeDescriptions)
            problems.Add(new PeerUnreachable(peer) { BlocksReadiness = lacksLeaders });

        foreach (NodeDiskStatus disk in Disks.Where(static disk => disk.Level != DiskLevel.Normal))
            problems.Add(new LowDisk(disk) { BlocksReadiness = false });

        foreach (ServedTable table in initialSync.SyncingTables.Where(IsOverdue).Take(MaxListedTables))
            problems.Add(new TableOverdue(table, ServesPredecessor: table.ReadablePredecessor is not null) { BlocksReadiness = false });

        if (leadership.Upstream.CycleWarning is { } cycle)
        {
            bool hasUpstream = follower.HasUpstream;
            problems.Add(new ReplicationCycle(cycle, hasUpstream) { BlocksReadiness = isRunning && !hasUpstream });
        }

        // The first impairment can have caused the others.
        if (stalls.GetImpairments().FirstOrDefault() is { } impairment)
            problems.Add(new Stalled(impairment) { BlocksReadiness = stalls.HasHealthierPeer && !IsStopping });
        return problems;
    }

    private static string? FaultOf(ServedTable table) => table.Group.Fault ?? table.Group.UnavailableReason;

    private static bool IsLeaderless(ServedTable table) => FaultOf(table) is null && table.Group.LeaderNodeId == 0;

    private bool IsOverdue(ServedTable table) => table.RemainingReadGrace(time) <= TimeSpan.Zero;

    private NodeProblem[] FindLifecycleProblems()
    {
        if (served.CloseError is { } error)
            return [new Stopping(error)];
        if (groups.Membership.IsRemoved)
            return [new Removed()];
        if (served.IsServingBeforeQuorum)
            return [new Starting(progress.Status), new ServingBeforeQuorum()];
        return [];
    }

    private IEnumerable<NodeProblem> FindServingProblems()
    {
        ServedTableSet tables = served.Snapshot;
        if (groups.DiskShortage is { } shortage)
            yield return new DiskShortage(shortage);

        if (!served.HasCatalogue)
            yield return new CatalogueMissing(follower.GetStatus(CatalogueKeys.CatalogueGroupId)?.Reason);
        foreach (ServedTable table in initialSync.GetTablesBlockingReadiness().Take(MaxListedTables))
            yield return new TableSyncing(table);

        if (FindWriteBlock(tables) is { } block)
            yield return block;
        else if (served.HasPendingStartupChanges)
            yield return new CreatingTables();

        foreach (ServerError error in tables.Faults.Values)
            yield return new TableNotOpen(error);
        foreach (ServedTable table in tables.Tables)
        {
            if (FaultOf(table) is { } fault)
                yield return new TableFault(table.Name, fault);
        }

        string[] leaderless = [.. tables.Tables.Where(IsLeaderless).Select(static table => table.Name)];
        if (leaderless.Length > 0)
            yield return new TablesLeaderless(leaderless, tables.Tables.Count);
    }

    /// <summary>A missing lease does not count: the node stays ready for reads.</summary>
    private NodeProblem? FindWriteBlock(ServedTableSet tables)
    {
        SiteState site = leadership.Current;
        if (gate.StartupBlock is { } startup)
            return new WritesBlocked(startup);
        if (!site.IsLeaderSite)
            return reconciled.IsCurrent ? null : new OpeningTables();

        // Name a new table only if no other table is blocked.
        WritesBlocked? firstNewTable = null;
        // Without its leader, this node's copy can lack an epoch that the table has long entered. That is no reason for a promotion.
        foreach (ServedTable table in tables.Tables.Where(static table => FaultOf(table) is null && !IsLeaderless(table)))
        {
            WriteBlockReason? reason = RecoveryState.GetTableWriteBlock(site, gate.EpochStateOf(table));
            if (reason is WriteBlockReason.AwaitingEpoch(IsNewTable: true))
                firstNewTable ??= new WritesBlocked(reason, table.Name);
            else if (reason is not null)
                return new WritesBlocked(reason, table.Name);
        }

        return firstNewTable;
    }
}
