using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Lifecycle;

namespace Regatta.Server.Kv;

/// <summary>Refuses the writes and lease calls of clients while their table is staged or being imported. Thread-safe.</summary>
internal sealed class ReadOnlyCheck(TableCatalogue catalogue, TableReconciler reconciler, ServedTables served, RingAlias alias)
{
    /// <summary>Costs two volatile reads unless the table is read-only.</summary>
    /// <exception cref="ServerException">The table is read-only.</exception>
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline) =>
        table.IsReadOnly ? ConfirmAsync(table, deadline)
        : table.Group.Reader.Staging.IsStaged ? ConfirmStagedAsync(table, deadline)
        : ValueTask.CompletedTask;

    /// <summary>After a write to a retiring draft: <c>release remove</c> may have missed it, and be about to delete the draft.</summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    public async Task ConfirmDraftAsync(ServedTable draft, CallDeadline deadline)
    {
        try
        {
            string name = StagedName.TableOf(draft.Name);
            bool isKept = served.Snapshot.Find(name) is { } table
                ? (await table.Group.ReadBarrierAsync(deadline.Token)).Succeeded && !alias.IsEnding(table)
                : catalogue.Find(name) is null;
            // The draft's barrier comes last: it fails if the removal has finished meanwhile.
            if (isKept && (await draft.Group.ReadBarrierAsync(deadline.Token)).Succeeded)
                return;
        }
        catch (TableClosedException)
        {
            // Swallowed, because it would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown, $"table '{draft.Name}' is being deleted: {Failures.FateUnknown}");
    }

    /// <summary>
    /// After a write to a retiring table: an import may have found the table empty, and be about to replace it. The write has passed a
    /// read barrier on the catalogue (see <see cref="ListedGroup"/>), so this node knows of such an import.
    /// </summary>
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
            // Swallowed, because it would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown, $"table '{table.Name}' is being replaced: {Failures.FateUnknown}");
    }

    private static async ValueTask ConfirmStagedAsync(ServedTable table, CallDeadline deadline)
    {
        await table.Group.BarrierBeforeWriteAsync(deadline);
        if (table.Group.Reader.Staging.IsStaged && StagedName.TableOf(table.Name) is var name)
        {
            throw new ServerException(
                ErrorKind.TableStaged,
                $"table '{name}' uses staged releases; write to '{StagedName.DraftOf(name)}', then run `regatta release start {name}`");
        }
    }

    /// <summary>Another node may have finished the import just now, and the first write after that must succeed.</summary>
    private async ValueTask ConfirmAsync(ServedTable table, CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        await reconciler.WaitAsync(catalogue.Group.Reader.Revision, deadline.Token)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (table.IsReadOnly)
        {
            throw ServerError.Precondition(
                $"table '{table.Name}' is being imported, and accepts no writes and no calls for leases until `regatta migrate finish`")
                .ToException();
        }
    }
}
