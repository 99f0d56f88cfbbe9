using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;

namespace Regatta.Server.Kv;

/// <summary>Refuses the writes and lease calls of clients while their table is staged or being imported. Thread-safe.</summary>
internal sealed class ReadOnlyCheck(TableCatalogue catalogue, TableReconciler reconciler, ServedTables served, RingAlias alias)
{
    /// <summary>Costs only two volatile reads if the table is writable.</summary>
    /// <exception cref="ServerException">The table is read-only.</exception>
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline)
    {
        if (table.IsReadOnlyForImport)
            return ThrowIfImportingAsync(table, deadline);
        if (table.Group.Reader.RevisionScheme.IsStaged)
            return ThrowIfStagedAsync(table, deadline);
        return ValueTask.CompletedTask;
    }

    /// <summary>Called after a write, in case its table is about to be deleted or replaced.</summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    public Task ThrowIfMayBeDiscardedAsync(ServedTable table, CallDeadline deadline)
    {
        if (!catalogue.Retirements.IsMarked(table.Group))
            return Task.CompletedTask;
        if (StagedTableNames.IsDraft(table.Name))
            return ThrowIfDraftRemovedAsync(table, deadline);
        ThrowIfImportMayReplace(table);
        return Task.CompletedTask;
    }

    /// <summary>
    /// Called after a write to a draft that is marked for deletion. Throws unless the draft turns out to be kept, because <c>regatta
    /// release remove</c> might have missed the write and would then discard it.
    /// </summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    private async Task ThrowIfDraftRemovedAsync(ServedTable draft, CallDeadline deadline)
    {
        try
        {
            string name = StagedTableNames.TableOf(draft.Name);
            bool isKept = served.Snapshot.Find(name) is { } table
                ? (await table.Group.ReadBarrierAsync(deadline.Token)).Succeeded && !alias.IsRemovingStaging(table)
                : catalogue.Find(name) is null;
            // A successful read barrier proves that the draft still exists. Run it last, in case the draft was deleted during the check
            // above.
            if (isKept && (await draft.Group.ReadBarrierAsync(deadline.Token)).Succeeded)
                return;
        }
        catch (TableClosedException)
        {
            // Fall through and report an unknown outcome. Rethrowing would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown,
            $"the draft '{draft.Name}' is being deleted by `regatta release remove`, which may discard this write; "
                + $"{RaftErrors.UnknownOutcomeMessage}");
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

    private static async ValueTask ThrowIfStagedAsync(ServedTable table, CallDeadline deadline)
    {
        await table.Group.BarrierBeforeWriteAsync(deadline);
        if (table.Group.Reader.RevisionScheme.IsStaged && StagedTableNames.TableOf(table.Name) is var name)
        {
            throw new ServerException(
                ErrorKind.TableStaged,
                $"table '{name}' uses staged releases and cannot be changed directly; "
                + $"write to '{StagedTableNames.DraftOf(name)}', then run `regatta release start {name}`");
        }
    }

    /// <summary>Catches up first, so that a write is not refused right after another node has finished the import.</summary>
    private async ValueTask ThrowIfImportingAsync(ServedTable table, CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        await reconciler.WaitForCatalogueRevisionAsync(catalogue.Group.Reader.Revision, deadline.Token)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (table.IsReadOnlyForImport)
        {
            throw ServerError.FailedPrecondition(
                $"table '{table.Name}' is being imported, and accepts no writes or lease requests until you run `regatta migrate finish`")
                .ToException();
        }
    }
}
