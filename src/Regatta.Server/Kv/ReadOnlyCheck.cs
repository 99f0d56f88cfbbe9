using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;

namespace Regatta.Server.Kv;

/// <summary>Refuses clients' writes and lease calls while their table is being imported, or if a guard objects. Thread-safe.</summary>
internal sealed class ReadOnlyCheck(TableCatalogue catalogue, ReconciledTables reconciled, IWriteGuard guard)
{
    /// <summary>Costs only two volatile reads if the table is writable.</summary>
    /// <exception cref="ServerException">The table is read-only.</exception>
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline)
    {
        if (table.IsReadOnlyForImport)
            return ThrowIfImportingAsync(table, deadline);
        return guard.ThrowIfReadOnlyAsync(table, deadline);
    }

    /// <inheritdoc cref="IWriteGuard.ThrowIfForbidden"/>
    public void ThrowIfForbidden(ServedTable table, TableCommand command) => guard.ThrowIfForbidden(table, command);

    /// <summary>Called after a write, in case its table is about to be deleted or replaced.</summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    public Task ThrowIfMayBeDiscardedAsync(ServedTable table, CallDeadline deadline)
    {
        if (!catalogue.Retirements.IsMarked(table.Group))
            return Task.CompletedTask;
        if (guard.DecidesDeletionOf(table))
            return guard.ThrowIfMayBeDiscardedAsync(table, deadline);
        ThrowIfImportMayReplace(table);
        return Task.CompletedTask;
    }

    /// <summary>
    /// Checks whether it is safe to acknowledge a write to a table that is marked for removal. The risk is that an import found the table
    /// empty just before the write, and is about to replace it. The write would then be lost.
    /// </summary>
    /// <remarks>
    /// Reading the local catalogue is enough, because <see cref="DeletionAwareGroup"/> has already run a read barrier on it.
    /// </remarks>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    private void ThrowIfImportMayReplace(ServedTable table)
    {
        try
        {
            CatalogueState state = catalogue.Read(view => CatalogueState.ReadForTable(view, table.Name));
            if (state.Tables.Any(entry => entry.GroupId == table.Group.GroupId && !state.IsReadOnlyForImport(entry)))
                return;
        }
        catch (TableClosedException)
        {
            // Fall through and report an unknown outcome. Rethrowing would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown,
            $"table '{table.Name}' is being deleted, or is being replaced by an import, so this write may be discarded; "
                + $"{RaftErrors.UnknownOutcomeMessage}");
    }

    /// <summary>Catches up first, so that a write is not refused right after another node has finished the import.</summary>
    private async ValueTask ThrowIfImportingAsync(ServedTable table, CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        await reconciled.WaitForCatalogueRevisionAsync(catalogue.Group.Reader.Revision, deadline.Token)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (table.IsReadOnlyForImport)
        {
            throw ServerError.FailedPrecondition(
                $"table '{table.Name}' is being imported, and accepts no writes or lease requests until you run `regatta migrate finish`")
                .ToException();
        }
    }
}
