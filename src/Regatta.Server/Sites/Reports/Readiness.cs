using Regatta.Server.Catalogue;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Server.Sites.Staleness;
using Regatta.Tables;
using Regatta.Tables.Disks;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Reports, per table, whether this node can serve reads and writes. Thread-safe; cheap enough to be called several times a second.
/// </summary>
internal sealed class Readiness(
    ServedTables served, IGroupHost groups, SiteFollower follower, TableArrivals arrivals, StartProgress progress,
    SiteLeadership leadership, WriteGate gate, TableReconciler reconciler, NodeProgress node)
{
    private const int MostNames = 10;

    /// <summary>Whether this node has stopped serving requests for good.</summary>
    public bool IsStopping => served.Closed is not null;

    /// <summary>
    /// Returns the problems that prevent this node from accepting writes to one or more tables. Empty if all tables are writable.
    /// </summary>
    /// <param name="withDisk">
    /// Whether low disk space counts as a problem. A node that is low on space still serves reads and deletes.
    /// </param>
    public IReadOnlyList<string> Reasons(bool withDisk = true) => node.Yields && !IsStopping
        ? [.. LocalReasons(withDisk), .. node.Impairments().Take(1).Select(static impairment => impairment.Message)]
        : LocalReasons(withDisk);

    /// <summary>Returns those <see cref="Reasons"/> that do not depend on how well the node's peers do.</summary>
    public IReadOnlyList<string> LocalReasons(bool withDisk = true)
    {
        if (served.Closed is { } closed)
            return [closed.Message];
        if (groups.Membership.IsRemoved)
            return ["this node was removed from its site: stop it"];
        if (served.IsProvisional)
            return ["the node is starting: " + progress.WaitsFor, "meanwhile it answers serializable reads, with unknown staleness"];
        TableSnapshot tables = served.Snapshot;
        string[] disk = withDisk && groups.DiskShortage is { } shortage
            ? [$"writes that add data are refused until disk space is freed: {shortage}"]
            : [];
        return
        [
            .. disk, .. arrivals.Waiting(), .. DescribeWriteBlock(tables) is { } need ? [need] : Array.Empty<string>(),
            .. tables.Faults.Values.Select(static fault => fault.Message), .. tables.Tables.Select(Fault).OfType<string>(),
            .. Leaderless(tables, groups.Site), .. follower.HasUpstream ? [] : Cycles(),
        ];
    }

    /// <summary>Free disk space of the site's nodes, as far as this node knows it.</summary>
    public IReadOnlyList<NodeDisk> Disks => groups.Disks;

    /// <summary>Number of other nodes of the site that this node has no connection with.</summary>
    public int UnreachableNodes => groups.Site.Unreachable.Length;

    /// <summary>Returns warnings for the operator about problems that need not make the node unready.</summary>
    public IEnumerable<string> Warnings() => LowDisks().Concat(MissingTables()).Concat(follower.HasUpstream ? Cycles() : [])
        .Concat(node.Impairments().Where(static found => found.Cause == StallCause.Disk).Select(static found => found.Message));

    /// <summary>
    /// Returns a message if this node has found sites that would replicate from each other in a cycle. This makes the node unready only if
    /// there is no other upstream site to pull from.
    /// </summary>
    public IEnumerable<string> Cycles() => leadership.Upstream.Cycle is { } cycle ? [cycle] : [];

    /// <summary>A warning for each node of the site that is low on disk space.</summary>
    public IEnumerable<string> LowDisks() => Disks
        .Where(static disk => disk.Level != DiskLevel.Normal)
        .Select(static disk => $"node {disk.NodeId} is low on disk space: {disk.FreeBytes >> 20} MiB free, less than disk.low-water-bytes"
            + (disk.Level == DiskLevel.Full ? "; its disk counts as full, so its tables do not change" : ""));

    /// <summary>Returns a warning for each table whose initial fetch is still unfinished after the grace period.</summary>
    public IEnumerable<string> MissingTables() => arrivals.Missing
        .Where(table => arrivals.GraceLeft(table) <= TimeSpan.Zero).Take(MostNames)
        .Select(static table => table.NotArrived + (table.Replaced is null ? "" : "; stale reads get the table from before the restore"));

    /// <summary>Whether this node is ready to serve a table. Null if there is no such table.</summary>
    public bool? IsReady(string table)
    {
        TableSnapshot tables = served.Snapshot;
        if (tables.Find(table) is { } found)
            return served.Closed is null && groups.DiskShortage is null && Fault(found) is null && found.Group.LeaderNodeId != 0
                && (found.HasArrived || found.Replaced is not null) && !node.Yields;
        return tables.Faults.ContainsKey(table) ? false : null;
    }

    /// <summary>A missing lease does not count: the node stays ready for reads.</summary>
    private string? DescribeWriteBlock(TableSnapshot tables)
    {
        SiteState site = leadership.Current;
        if (gate.StartupBlock is { } startup)
            return startup.Describe();
        if (!site.Leads)
            return reconciler.IsCurrent ? null : "opening new tables";
        return (
            from table in tables.Tables
            let reason = RecoveryState.TableBlock(site, gate.ProgressOf(table))
            where reason is not null
            orderby reason is WriteBlockReason.AwaitingEpoch(IsNewTable: true)
            select reason is WriteBlockReason.AwaitingBreak ? $"table '{table.Name}' is {reason.Describe()}" : reason.Describe())
            .FirstOrDefault();
    }

    private static string? Fault(ServedTable table) =>
        (table.Group.Fault ?? table.Group.Withheld) is { } fault ? $"table '{table.Name}': {fault}" : null;

    /// <summary>Describes the tables that have no Raft leader, and lists any unreachable nodes as the likely cause.</summary>
    private static IEnumerable<string> Leaderless(TableSnapshot tables, ISiteLink site)
    {
        string[] names = [.. tables.Tables.Where(table => table.Group is { Fault: null, Withheld: null, LeaderNodeId: 0 })
            .Select(table => table.Name)];
        if (names.Length == 0)
            return [];
        string more = names.Length > MostNames ? $" and {names.Length - MostNames} more" : "";
        return
        [
            $"waiting for leaders of {names.Length} of {tables.Tables.Count} tables: {string.Join(", ", names.Take(MostNames))}{more}",
            .. site.Unreachable,
        ];
    }
}
