using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// Describes a table for <see cref="PrefilledTableCreator"/> to create and fill with data. Clients cannot see the table until it is filled.
/// It then replaces any existing table of the same name.
/// </summary>
/// <param name="FirstRevision">The revision at which the table starts. See <see cref="CatalogueTable.FirstRevision"/>.</param>
/// <param name="Import">The import that creates the table, or null if the table is not imported.</param>
/// <param name="FillAsync">Writes the table's data, which brings it to revision <paramref name="FirstRevision"/>.</param>
/// <param name="ValidateAsync">
/// Returns an error to prevent the creation, or null to allow it. It is called after a read barrier, and receives the existing table of the
/// same name, if any.
/// </param>
/// <param name="IsDryRun">Whether to delete the table again after filling and checking it.</param>
internal sealed record PrefilledTableSpec(
    string Name, long FirstRevision, TableImport? Import, Func<PendingRestore, ITableGroup, Task> FillAsync,
    Func<CatalogueTable?, Task<ServerError?>> ValidateAsync, bool IsDryRun = false)
{
    /// <inheritdoc cref="CatalogueTable.Lineage"/>
    public TableLineage? Lineage { get; init; }

    /// <summary>Keeps clients from writing to the table that this one replaces. Null for a dry run, a draft's copy and a ring.</summary>
    public TableFreeze? Freeze { get; init; }
}
