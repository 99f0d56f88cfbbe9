using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Redirects;
using Regatta.Server.Kv;
using Regatta.Tables;

namespace Regatta.Server.Features.Releases;

/// <summary>Refuses direct writes to staged tables, and leases in drafts. Thread-safe.</summary>
internal sealed class StagedWriteGuard(TableCatalogue catalogue, ServedTables served, RingAlias alias) : IWriteGuard
{
    public ValueTask ThrowIfReadOnlyAsync(ServedTable table, CallDeadline deadline)
    {
        if (table.Group.Reader.RevisionScheme.IsStaged)
            return ThrowIfStillStagedAsync(table, deadline);
        return ValueTask.CompletedTask;
    }

    public void ThrowIfForbidden(ServedTable table, TableCommand command)
    {
        if (command is GrantLeaseCommand && StagedTableNames.IsDraft(table.Name))
            throw ServerError.FailedPrecondition(
                "a draft cannot have leases; keep locks and expiring keys in a table that does not use staged releases").ToException();
    }

    public bool DecidesDeletionOf(ServedTable table) => StagedTableNames.IsDraft(table.Name);

    /// <summary>
    /// Throws unless the draft turns out to be kept, because <c>regatta release remove</c> might have missed the write and would then
    /// discard it.
    /// </summary>
    public async Task ThrowIfMayBeDiscardedAsync(ServedTable table, CallDeadline deadline)
    {
        try
        {
            if (await IsKeptAsync(table, deadline))
                return;
        }
        catch (TableClosedException)
        {
            // Fall through and report an unknown outcome. Rethrowing would wrongly tell the client that nothing was written.
        }

        throw new ServerException(ErrorKind.Unknown,
            $"the draft '{table.Name}' is being deleted by `regatta release remove`, which may discard this write; "
                + $"{RaftErrors.UnknownOutcomeMessage}");
    }

    private async Task<bool> IsKeptAsync(ServedTable draft, CallDeadline deadline)
    {
        if (await MayBeRemovingStagingAsync(StagedTableNames.TableOf(draft.Name), deadline))
            return false;
        // A successful read barrier proves that the draft still exists. Run it last, in case the draft was deleted during the check above.
        BarrierOutcome barrier = await draft.Group.ReadBarrierAsync(deadline.Token);
        return barrier.Succeeded;
    }

    private async Task<bool> MayBeRemovingStagingAsync(string name, CallDeadline deadline)
    {
        if (served.Snapshot.Find(name) is not { } table)
            return catalogue.Find(name) is not null;
        BarrierOutcome barrier = await table.Group.ReadBarrierAsync(deadline.Token);
        return !barrier.Succeeded || alias.IsRemovingStaging(table);
    }

    private static async ValueTask ThrowIfStillStagedAsync(ServedTable table, CallDeadline deadline)
    {
        await table.Group.BarrierBeforeWriteAsync(deadline);
        if (!table.Group.Reader.RevisionScheme.IsStaged)
            return;
        string name = StagedTableNames.TableOf(table.Name);
        throw new ServerException(
            ErrorKind.TableStaged,
            $"table '{name}' uses staged releases and cannot be changed directly; "
            + $"write to '{StagedTableNames.DraftOf(name)}', then run `regatta release start {name}`");
    }
}
