using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;

namespace Regatta.Server.Kv;

/// <summary>Refuses the writes and renewals of a table that is being replaced. Thread-safe.</summary>
/// <remarks>
/// A write is checked twice, because it can pass the first check just before this node learns of the freeze.
/// <see cref="TableDeletionFence.AnnounceFreezeAsync"/> ensures that the second check sees the freeze.
/// </remarks>
internal sealed class FreezeCheck(TableCatalogue catalogue, TableFreezes freezes, ServedTables tables, ReconciledTables reconciled)
{
    /// <summary>Looks a table up. Catches up if it is frozen or replaced, so that a write is not refused right after the switch.</summary>
    public ValueTask<ServedTable> GetLatestAsync(ByteString name, CallDeadline deadline)
    {
        // In this order, because the freeze can end before this node serves the new table.
        bool isSettled = freezes.All.IsEmpty && reconciled.IsCurrent;
        ServedTable table = tables.Get(name);
        return isSettled || IsStillWritable(table.Group.GroupId) ? new(table) : CatchUpAndGetAsync(name, deadline);
    }

    /// <returns>The value to pass to <see cref="ThrowIfFrozenSince"/>.</returns>
    /// <exception cref="ServerException">The table is frozen.</exception>
    public CatalogueVersion ThrowIfFrozen(ServedTable table)
    {
        CatalogueVersion version = catalogue.Version;
        if (freezes.FindOfGroup(table.Group.GroupId) is not { } freeze)
            return version;
        // A promotion has interrupted the replacement. The freeze is about to end, and the router retries this kind of error.
        if (freeze.Epoch < version.Epoch.Number)
            throw ServerError.NotLeaderSite.ToException();
        throw new ServerException(
            ErrorKind.TableFrozen,
            $"table '{table.Name}' is being restored or replaced through node {freeze.NodeId} of the leader site, and accepts no writes "
                + $"or renewals until that command has ended; {RaftErrors.NotAppliedMessage}");
    }

    /// <summary>Called after a write was applied. Costs nothing unless the catalogue has changed meanwhile.</summary>
    /// <exception cref="ServerException">The write must not be acknowledged.</exception>
    public void ThrowIfFrozenSince(ServedTable table, CatalogueVersion admittedAt)
    {
        if (catalogue.Version == admittedAt || IsStillWritable(table.Group.GroupId))
            return;
        throw new ServerException(
            ErrorKind.Unknown,
            $"table '{table.Name}' is being replaced or deleted, so this write may be discarded; {RaftErrors.UnknownOutcomeMessage}");
    }

    private bool IsStillWritable(long groupId)
    {
        try
        {
            // In this order, because the freeze ends after the switch.
            return freezes.FindOfGroup(groupId) is null && catalogue.FindTombstone(groupId) is null;
        }
        catch (TableClosedException)
        {
            // Rethrowing would wrongly tell the client that nothing was written.
            return false;
        }
    }

    private async ValueTask<ServedTable> CatchUpAndGetAsync(ByteString name, CallDeadline deadline)
    {
        await reconciled.CatchUpAsync(deadline);
        return tables.Get(name);
    }
}
