using Regatta.Core;
using Regatta.Tables.Disks;

namespace Regatta.Tables;

/// <param name="Name">The table's name; used only in log messages and directory metadata.</param>
/// <param name="Incarnation">
/// Distinguishes the table from a deleted or recreated one of the same name. New storage is created with this value; existing storage with
/// a different value is refused.
/// </param>
public sealed record GroupSpec(long GroupId, string Name, Incarnation Incarnation)
{
    /// <summary>
    /// Whether the node serves the table right after its start, without first checking its copy against the Raft leader's. See
    /// <c>IGroupHost.CanServeLocalCopy</c>.
    /// </summary>
    public bool ServesBeforeHistoryCheck { get; init; }

    /// <summary>
    /// Whether to flush each change within about a second. After a crash, the node then sees the change at once, without waiting for a
    /// leader to confirm that it was committed. Meant for tables that rarely change. Ignored on single-node sites.
    /// </summary>
    public bool FlushesEagerly { get; init; }

    /// <summary>Whether the changelog is compacted only by size, and never by age.</summary>
    public bool IgnoresChangelogAge { get; init; }

    /// <summary>Whether a node with a full disk still takes the group's entries and snapshots. Meant for the catalogue.</summary>
    public bool IgnoresFullDisk { get; init; }

    /// <summary>
    /// Given a command and the table's bytes on disk, returns the worst disk level at which the command is accepted.
    /// </summary>
    public Func<TableCommand, long, DiskLevel> GetWorstAllowedDiskLevel { get; init; } = LowDiskWritePolicy.GetWorstAllowedLevel;
}
