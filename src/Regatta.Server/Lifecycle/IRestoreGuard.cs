using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Lifecycle;

/// <summary>Returns an error if a copy must not replace the existing table, or null if it may.</summary>
/// <param name="existing">The table's catalogue entry, read after a read barrier. Null if the table does not exist.</param>
internal delegate Task<ServerError?> RestoreCheck(CatalogueTable? existing, CancellationToken cancellationToken);

/// <summary>
/// Protects what a feature keeps inside a table when a restore or an import replaces that table. Implementations are thread-safe.
/// </summary>
internal interface IRestoreGuard
{
    /// <summary>Whether the table has state that only some copies may replace.</summary>
    /// <param name="existing">The table's catalogue entry, read after a read barrier. Null if the table does not exist.</param>
    /// <exception cref="ServerException">This node cannot tell.</exception>
    Task<bool> ProtectsAsync(CatalogueTable? existing, CancellationToken cancellationToken);

    /// <summary>Reads a copy that has just been installed, and returns the check to run before the copy gets its name.</summary>
    /// <param name="source">The incarnation from which the copy was taken.</param>
    /// <param name="nameInBackup">For advice to the operator.</param>
    RestoreCheck CreateCheck(ITableReader copy, Incarnation source, string nameInBackup);

    /// <summary>Removes from an installed copy what ties it to other tables. Called before its history break.</summary>
    /// <param name="name">The name that the copy is about to get.</param>
    /// <param name="incarnation">The incarnation that the copy is about to become.</param>
    Task DetachAsync(ITableGroup copy, string name, Incarnation incarnation, CancellationToken cancellationToken);
}

/// <summary>The guard of a node on which all tables are ordinary.</summary>
internal sealed class NoRestoreGuard : IRestoreGuard
{
    public Task<bool> ProtectsAsync(CatalogueTable? existing, CancellationToken cancellationToken) => Task.FromResult(false);

    public RestoreCheck CreateCheck(ITableReader copy, Incarnation source, string nameInBackup) =>
        static (_, _) => Task.FromResult<ServerError?>(null);

    public Task DetachAsync(ITableGroup copy, string name, Incarnation incarnation, CancellationToken cancellationToken) =>
        Task.CompletedTask;
}
