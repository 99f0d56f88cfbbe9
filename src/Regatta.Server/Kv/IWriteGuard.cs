using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv;

/// <summary>Protects the tables that a feature manages from the writes of clients. Implementations are thread-safe.</summary>
/// <remarks>Every write runs these checks, so they must not allocate or wait for an ordinary table.</remarks>
internal interface IWriteGuard
{
    /// <exception cref="ServerException">The table accepts no writes or lease calls.</exception>
    ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline);

    /// <exception cref="ServerException">The table does not accept this kind of command.</exception>
    void ThrowIfForbidden(ServedTable table, TableCommand command);

    /// <summary>Whether the feature, and not the catalogue alone, decides when the table is deleted.</summary>
    bool DecidesDeletionOf(ServedTable table);

    /// <summary>Called after a write to a table that is marked for deletion, if <see cref="DecidesDeletionOf"/> is true.</summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    Task ThrowIfMayBeDiscardedAsync(ServedTable table, CallDeadline deadline);
}

/// <summary>The guard of a node on which all tables are ordinary.</summary>
internal sealed class NoWriteGuard : IWriteGuard
{
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline) => ValueTask.CompletedTask;

    public void ThrowIfForbidden(ServedTable table, TableCommand command)
    {
    }

    public bool DecidesDeletionOf(ServedTable table) => false;

    public Task ThrowIfMayBeDiscardedAsync(ServedTable table, CallDeadline deadline) => Task.CompletedTask;
}
