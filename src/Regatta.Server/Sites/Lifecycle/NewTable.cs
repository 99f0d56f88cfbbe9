using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.Lifecycle;

/// <summary>Describes a table for <see cref="HiddenTables"/> to create and fill.</summary>
/// <param name="First">See <see cref="CatalogueTable.First"/>.</param>
/// <param name="Import">The import that creates the table, or null if the table comes from a backup.</param>
/// <param name="FillAsync">Brings the hidden table to revision <paramref name="First"/>.</param>
/// <param name="ObjectAsync">
/// Called after a read barrier with the existing table of that name, if any. Returns an error to prevent the replacement, or null to allow
/// it.
/// </param>
/// <param name="IsDryRun">Whether to delete the table again after filling and checking it.</param>
internal sealed record NewTable(
    string Name, long First, TableImport? Import, Func<CatalogueRestore, ITableGroup, Task> FillAsync,
    Func<CatalogueTable?, Task<ServerError?>> ObjectAsync, bool IsDryRun = false);
