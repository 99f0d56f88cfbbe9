using Regatta.Core;
using Regatta.Tables.Disks;

namespace Regatta.Tables;

/// <summary>Identifies and configures the Raft group that a node is to start for a table.</summary>
/// <param name="Name">The table's name; used only in log messages and directory metadata.</param>
/// <param name="Incarnation">
/// Distinguishes the table from a deleted or recreated one of the same name. New storage is created with this value; existing storage with
/// a different value is refused.
/// </param>
public sealed record GroupSpec(long GroupId, string Name, Incarnation Incarnation)
{
    /// <summary>Earlier revisions can be read, see <see cref="ITableReader.OpenPast"/>. Each write costs a little more.</summary>
    public bool KeepsHistory { get; init; }

    /// <summary>
    /// The table is served at once, before it was compared with the leader's: see <c>IGroupHost.HasUsableState</c>.
    /// </summary>
    public bool IsServedUncompared { get; init; }

    /// <summary>
    /// In a site of several nodes each change is flushed within a second or so. After a crash the node then has it without a leader's word
    /// that it was committed. For tables that rarely change.
    /// </summary>
    public bool FlushesAtOnce { get; init; }

    /// <summary>The changelog is compacted by its size only, not by age.</summary>
    public bool KeepsOldChanges { get; init; }

    /// <summary>Commands accepted below the low-water mark because they do not add data. Must be the same on all nodes.</summary>
    public Func<TableCommand, bool> UsesReserve { get; init; } = DiskReserve.Admits;
}
