using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Disks;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Health;

/// <summary>
/// Reports, per table, whether this node can serve reads and writes. Thread-safe; cheap enough to be called several times a second.
/// </summary>
internal sealed class NodeReadiness(
    ServedTables served, IGroupHost groups, SiteFollower follower, InitialSyncTracker initialSync, StartupStatus progress,
    SiteLeadership leadership, WriteGate gate, TableReconciler reconciler, NodeStallDetector node)
{
    private const int MaxListedNames = 10;

    /// <summary>Whether this node has stopped serving requests for good.</summary>
    public bool IsStopping => served.CloseError is not null;

    /// <summary>
    /// Returns the problems that prevent this node from accepting writes to one or more tables. Empty if all tables are writable.
    /// </summary>
    /// <param name="includeDisk">
    /// Whether low disk space counts as a problem. A node that is low on space still serves reads and deletes.
    /// </param>
    public IReadOnlyList<string> GetNotReadyReasons(bool includeDisk = true) => node.HasHealthierPeer && !IsStopping
        ? [.. GetLocalNotReadyReasons(includeDisk), .. node.GetImpairments().Take(1).Select(static impairment => impairment.Message)]
        : GetLocalNotReadyReasons(includeDisk);

    /// <summary>Returns those <see cref="GetNotReadyReasons"/> that do not depend on how well the node's peers do.</summary>
    public IReadOnlyList<string> GetLocalNotReadyReasons(bool includeDisk = true)
    {
        if (served.CloseError is { } closed)
            return [closed.Message];
        if (groups.Membership.IsRemoved)
            return ["this node was removed from its site: stop it"];
        if (served.IsServingBeforeQuorum)
            return ["the node is starting: " + progress.Status, "meanwhile it answers serializable reads, with unknown staleness"];
        ServedTableSet tables = served.Snapshot;
        string[] disk = includeDisk && groups.DiskShortage is { } shortage
            ? [$"writes that add data are refused until disk space is freed: {shortage}"]
            : [];
        string? writeBlock = DescribeWriteBlock(tables) ?? (served.HasPendingStartupChanges ? "creating the configured tables" : null);
        return
        [
            .. disk, .. initialSync.GetNotReadyReasons(), .. writeBlock is null ? Array.Empty<string>() : [writeBlock],
            .. tables.Faults.Values.Select(static fault => fault.Message), .. tables.Tables.Select(DescribeFault).OfType<string>(),
            .. DescribeLeaderless(tables, groups.PeerRpc), .. follower.HasUpstream ? [] : CycleWarnings(),
        ];
    }

    /// <summary>Free disk space of the site's nodes, as far as this node knows it.</summary>
    public IReadOnlyList<NodeDiskStatus> Disks => groups.NodeDisks;

    public int UnreachableNodeCount => groups.PeerRpc.UnreachableNodeDescriptions.Length;

    /// <summary>Returns warnings for the operator about problems that need not make the node unready.</summary>
    public IEnumerable<string> GetWarnings() =>
        LowDiskWarnings().Concat(MissingTableWarnings()).Concat(follower.HasUpstream ? CycleWarnings() : [])
            .Concat(node.GetImpairments().Where(static issue => issue.Cause == StallCause.Disk).Select(static issue => issue.Message));

    /// <summary>
    /// Returns a message if this node has found sites that would replicate from each other in a cycle. This makes the node unready only if
    /// there is no other upstream site to pull from.
    /// </summary>
    public IEnumerable<string> CycleWarnings() => leadership.Upstream.CycleWarning is { } cycle ? [cycle] : [];

    public IEnumerable<string> LowDiskWarnings() => Disks
        .Where(static disk => disk.Level != DiskLevel.Normal)
        .Select(static disk => $"node {disk.NodeId} is low on disk space: {disk.FreeBytes >> 20} MiB free, less than disk.low-water-bytes"
            + (disk.Level == DiskLevel.Full ? "; its disk counts as full, so its tables do not change" : ""));

    /// <summary>Returns a warning for each table whose initial fetch is still unfinished after the grace period.</summary>
    public IEnumerable<string> MissingTableWarnings() => initialSync.SyncingTables
        .Where(table => initialSync.RemainingGrace(table) <= TimeSpan.Zero).Take(MaxListedNames)
        .Select(static table =>
            table.StillSyncingMessage + (table.ReadablePredecessor is null ? "" : "; stale reads get the table from before the restore"));

    /// <summary>Whether this node is ready to serve a table. Null if there is no such table.</summary>
    public bool? IsReady(string table)
    {
        ServedTableSet tables = served.Snapshot;
        if (tables.Find(table) is { } servedTable)
            return served.CloseError is null && groups.DiskShortage is null && DescribeFault(servedTable) is null
                && servedTable.Group.LeaderNodeId != 0
                && (servedTable.IsInitialSyncDone || servedTable.ReadablePredecessor is not null) && !node.HasHealthierPeer;
        return tables.Faults.ContainsKey(table) ? false : null;
    }

    /// <summary>A missing lease does not count: the node stays ready for reads.</summary>
    private string? DescribeWriteBlock(ServedTableSet tables)
    {
        SiteState site = leadership.Current;
        if (gate.StartupBlock is { } startup)
            return startup.Describe();
        if (!site.IsLeaderSite)
            return reconciler.IsReconciled ? null : "opening new tables";
        return (
            from table in tables.Tables
            let reason = RecoveryState.GetTableWriteBlock(site, gate.EpochStateOf(table))
            where reason is not null
            orderby reason is WriteBlockReason.AwaitingEpoch(IsNewTable: true)
            select reason is WriteBlockReason.AwaitingBreak ? $"table '{table.Name}' is {reason.Describe()}" : reason.Describe())
            .FirstOrDefault();
    }

    private static string? DescribeFault(ServedTable table) =>
        (table.Group.Fault ?? table.Group.UnavailableReason) is { } fault ? $"table '{table.Name}': {fault}" : null;

    private static IEnumerable<string> DescribeLeaderless(ServedTableSet tables, ISitePeerRpc site)
    {
        string[] names = [.. tables.Tables.Where(table => table.Group is { Fault: null, UnavailableReason: null, LeaderNodeId: 0 })
            .Select(table => table.Name)];
        if (names.Length == 0)
            return [];
        return
        [
            $"waiting for leaders of {names.Length} of {tables.Tables.Count} tables: {NameList.FormatNames(names)}",
            .. site.UnreachableNodeDescriptions,
        ];
    }
}
