using Regatta.Server.Calls;

namespace Regatta.Server.Catalogue;

/// <summary>Refuses the writes and lease calls of clients while their table is being imported. Thread-safe.</summary>
internal sealed class ReadOnlyCheck(TableCatalogue catalogue, TableReconciler reconciler)
{
    /// <summary>Costs one volatile read unless the table is read-only.</summary>
    /// <exception cref="ServerException">The table is read-only.</exception>
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline) =>
        table.IsReadOnly ? ConfirmAsync(table, deadline) : ValueTask.CompletedTask;

    /// <summary>Another node may have finished the import just now, and the first write after that must succeed.</summary>
    private async ValueTask ConfirmAsync(ServedTable table, CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        await reconciler.WaitAsync(catalogue.Group.Reader.Revision, deadline.Token)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (table.IsReadOnly)
        {
            throw ServerError.Precondition(
                $"table '{table.Name}' is being imported, and accepts no writes and no calls for leases until `regatta import finish`")
                .ToException();
        }
    }
}
