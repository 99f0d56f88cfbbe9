using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables.Disks;

namespace Regatta.Server.Health;

/// <summary>Something that keeps this node from serving its tables, or soon will. <see cref="NodeReadiness"/> finds these.</summary>
internal closed record NodeProblem
{
    /// <summary>Whether the node is not ready because of this problem.</summary>
    public bool BlocksReadiness { get; init; } = true;

    /// <summary>Returns a message for the operator. No code may depend on its wording.</summary>
    public abstract string Describe();

    public sealed record Stopping(ServerError Error) : NodeProblem
    {
        public override string Describe() => Error.Message;
    }

    public sealed record Removed : NodeProblem
    {
        public override string Describe() =>
            "this node is leaving its site. Keep it running while `regatta node list` shows it, because its tables may need its vote";
    }

    public sealed record Starting(string Status) : NodeProblem
    {
        public override string Describe() => "the node is starting: " + Status;
    }

    public sealed record ServingBeforeQuorum : NodeProblem
    {
        public override string Describe() => "meanwhile it answers serializable reads, with unknown staleness";
    }

    /// <summary>The node still serves reads and deletes.</summary>
    public sealed record DiskShortage(string Shortage) : NodeProblem
    {
        public override string Describe() => $"writes that add data are refused until disk space is freed: {Shortage}";
    }

    /// <summary>Concerns any node of the site.</summary>
    public sealed record LowDisk(NodeDiskStatus Disk) : NodeProblem
    {
        public override string Describe() =>
            $"node {Disk.NodeId} is low on disk space: {Disk.FreeBytes >> 20} MiB free, less than disk.low-water-bytes"
            + (Disk.Level == DiskLevel.Full ? "; its disk counts as full, so its tables do not change" : "");
    }

    /// <param name="PullError">Why the catalogue cannot be pulled. Null or empty if nothing has failed.</param>
    public sealed record CatalogueMissing(string? PullError) : NodeProblem
    {
        public override string Describe() =>
            "waiting for the leader site's catalogue" + (string.IsNullOrEmpty(PullError) ? "" : ": " + PullError);
    }

    /// <summary>A new node still fetches this table.</summary>
    public sealed record TableSyncing(ServedTable Table) : NodeProblem
    {
        public override string Describe() => Table.StillSyncingMessage;
    }

    /// <summary>The initial fetch of a table is still unfinished after the grace period.</summary>
    public sealed record TableOverdue(ServedTable Table, bool ServesPredecessor) : NodeProblem
    {
        public override string Describe() =>
            Table.StillSyncingMessage + (ServesPredecessor ? "; stale reads get the table from before the restore" : "");
    }

    /// <param name="Table">The first table that is blocked, or null if the whole node is.</param>
    public sealed record WritesBlocked(WriteBlockReason Reason, string? Table = null) : NodeProblem
    {
        public override string Describe() =>
            Table is not null && Reason is WriteBlockReason.AwaitingBreak ? $"table '{Table}' is {Reason.Describe()}" : Reason.Describe();
    }

    public sealed record OpeningTables : NodeProblem
    {
        public override string Describe() => "opening new tables";
    }

    public sealed record CreatingTables : NodeProblem
    {
        public override string Describe() => "creating the configured tables";
    }

    public sealed record TableNotOpen(ServerError Error) : NodeProblem
    {
        public override string Describe() => Error.Message;
    }

    public sealed record TableFault(string Table, string Fault) : NodeProblem
    {
        public override string Describe() => $"table '{Table}': {Fault}";
    }

    public sealed record TablesLeaderless(string[] Tables, int TableCount) : NodeProblem
    {
        public override string Describe() =>
            $"waiting for leaders of {Tables.Length} of {TableCount} tables: {NameList.FormatNames(Tables)}";
    }

    public sealed record PeerUnreachable(string Description) : NodeProblem
    {
        public override string Describe() => Description;
    }

    /// <summary>Sites would replicate from each other in a cycle.</summary>
    /// <param name="HasUpstream">Whether there is another upstream site to pull from.</param>
    public sealed record ReplicationCycle(string Description, bool HasUpstream) : NodeProblem
    {
        public override string Describe() => Description;
    }

    /// <summary>The node makes no progress. This blocks readiness only while a peer does better.</summary>
    public sealed record Stalled(Impairment Impairment) : NodeProblem
    {
        public override string Describe() => Impairment.Message;
    }
}
