using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.Lifecycle;

/// <summary>
/// Describes a table for <see cref="HiddenTables"/> to create and fill with data. Clients cannot see the table until it is filled. It then
/// replaces any existing table of the same name.
/// </summary>
/// <param name="First">The revision at which the table starts. See <see cref="CatalogueTable.First"/>.</param>
/// <param name="Import">The import that creates the table, or null if the table is not imported.</param>
/// <param name="FillAsync">Writes the table's data, which brings it to revision <paramref name="First"/>.</param>
/// <param name="ObjectAsync">
/// Returns an error to prevent the creation, or null to allow it. It is called after a read barrier, and receives the existing table of the
/// same name, if any.
/// </param>
/// <param name="IsDryRun">Whether to delete the table again after filling and checking it.</param>
internal sealed record NewTable(
    string Name, long First, TableImport? Import, Func<CatalogueRestore, ITableGroup, Task> FillAsync,
    Func<CatalogueTable?, Task<ServerError?>> ObjectAsync, bool IsDryRun = false);
