using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Lifecycle;

namespace Regatta.Server.Kv;

/// <summary>Refuses the writes and lease calls of clients while their table is staged or being imported. Thread-safe.</summary>
internal sealed class ReadOnlyCheck(TableCatalogue catalogue, TableReconciler reconciler, ServedTables served, RingAlias alias)
{
    /// <summary>Refuses a write to a read-only table. Costs only two volatile reads if the table is writable.</summary>
    /// <exception cref="ServerException">The table is read-only.</exception>
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline) =>
        table.IsReadOnly ? ConfirmAsync(table, deadline)
        : table.Group.Reader.Staging.IsStaged ? ConfirmStagedAsync(table, deadline)
        : ValueTask.CompletedTask;

    /// <summary>
    /// Checks whether it is safe to acknowledge a write to a draft that is marked for deletion. The risk is that <c>regatta release
    /// remove</c> has not seen the write and is about to delete it along with the draft.
    /// </summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    public async Task ConfirmDraftAsync(ServedTable draft, CallDeadline deadline)
    {
        try
        {
            string name = StagedName.TableOf(draft.Name);
            bool isKept = served.Snapshot.Find(name) is { } table
                ? (await table.Group.ReadBarrierAsync(deadline.Token)).Succeeded && !alias.IsEnding(table)
                : catalogue.Find(name) is null;
            // Run the draft's read barrier last, because it fails if the draft has been deleted in the meantime.
            if (isKept && (await draft.Group.ReadBarrierAsync(deadline.Token)).Succeeded)
                return;
        }
        catch (TableClosedException)
        {
            // Fall through and report an unknown outcome. Rethrowing would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown,
            $"the draft '{draft.Name}' is being deleted by `regatta release remove`, which may discard this write; {Failures.FateUnknown}");
    }

    /// <summary>
    /// Called after a write to a table that is marked for removal. Throws if an import is replacing the table: the import might have found
    /// the table empty just before the write, and would then discard the write.
    /// </summary>
    /// <remarks>Reading the local catalogue is enough, because <see cref="ListedGroup"/> has already run a read barrier on it.</remarks>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    public void ConfirmNoImport(ServedTable table)
    {
        try
        {
            CatalogueState state = catalogue.Read();
            if (state.Tables.Any(listed => listed.GroupId == table.Group.GroupId && !state.IsReadOnly(listed)))
                return;
        }
        catch (TableClosedException)
        {
            // Fall through and report an unknown outcome. Rethrowing would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown,
            $"table '{table.Name}' is being replaced by an import or deleted, which may discard this write; {Failures.FateUnknown}");
    }

    private static async ValueTask ConfirmStagedAsync(ServedTable table, CallDeadline deadline)
    {
        await table.Group.BarrierBeforeWriteAsync(deadline);
        if (table.Group.Reader.Staging.IsStaged && StagedName.TableOf(table.Name) is var name)
        {
            throw new ServerException(
                ErrorKind.TableStaged,
                $"table '{name}' uses staged releases and cannot be changed directly; "
                + $"write to '{StagedName.DraftOf(name)}', then run `regatta release start {name}`");
        }
    }

    /// <summary>
    /// Catches up with the catalogue before refusing a write to a table that is being imported. Another node might just have finished the
    /// import, and the next write must then succeed.
    /// </summary>
    private async ValueTask ConfirmAsync(ServedTable table, CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        await reconciler.WaitAsync(catalogue.Group.Reader.Revision, deadline.Token)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (table.IsReadOnly)
        {
            throw ServerError.Precondition(
                $"table '{table.Name}' is being imported, and accepts no writes or lease requests until you run `regatta migrate finish`")
                .ToException();
        }
    }
}
