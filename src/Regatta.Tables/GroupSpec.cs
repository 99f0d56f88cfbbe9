using Regatta.Core;
using Regatta.Tables.Disks;

namespace Regatta.Tables;

/// <summary>Identifies and configures the Raft group of a table that a node is to start.</summary>
/// <param name="Name">The table's name, for logs and directories' metadata only.</param>
/// <param name="Incarnation">
/// The table's incarnation. A new state is created with it; an existing state with another one is refused.
/// </param>
public sealed record GroupSpec(long GroupId, string Name, Incarnation Incarnation)
{
    /// <summary>Earlier revisions can be read, see <see cref="ITableReader.OpenPast"/>. Each write costs a little more.</summary>
    public bool KeepsHistory { get; init; }

    /// <summary>Commands accepted below the low-water mark because they do not add data. Must be the same on all nodes.</summary>
    public Func<TableCommand, bool> UsesReserve { get; init; } = DiskReserve.Admits;
}
