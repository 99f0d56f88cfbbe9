using Regatta.Server.Catalogue;
using Regatta.Storage;

namespace Regatta.Server.Sites.Lifecycle;

// When a restore replaces a table, the node keeps serving the old table until it has fully fetched the new one.
internal sealed partial class TableReconciler
{
    /// <summary>The restored tables that are still being fetched while the node serves the old tables that they replace.</summary>
    private IEnumerable<ServedTable> PendingReplacements => _runningTables.Values.Where(static table => table.Predecessor is not null);

    /// <summary>
    /// Chooses an old table to serve while a restored table is still being fetched. After several restores in a row, this is the newest one
    /// that was fully fetched.
    /// </summary>
    /// <param name="openBefore">The tables that were open before this pass, by Raft group id.</param>
    private async Task KeepReplacedAsync(
        CatalogueState state, Dictionary<long, ServedTable> openBefore, CancellationToken cancellationToken)
    {
        foreach (long groupId in host.GroupsOnDisk.Where(state.DeletedGroupIds.Contains).OrderDescending())
        {
            if (catalogue.FindTombstone(groupId) is not { } tombstone || initialSync.IsGroupReused(tombstone.Table)
                || ReplacementOf(tombstone) is not { IsInitialSyncDone: false, Predecessor: null } replacement)
                continue;
            if ((openBefore.GetValueOrDefault(groupId) ?? await ReopenAsync(tombstone, cancellationToken))
                is { IsInitialSyncDone: true } oldTable)
                replacement.Predecessor = oldTable;
        }
    }

    /// <summary>
    /// After a restart, reopens an old table that a restore has replaced, to serve it until the new one is fetched. Returns null if that is
    /// not possible. The old table is then deleted.
    /// </summary>
    private async Task<ServedTable?> ReopenAsync(TombstoneRecord tombstone, CancellationToken cancellationToken)
    {
        if (ReconciledRevision > 0)
            return null;
        try
        {
            // Skip the usual divergence check against the Raft leader, because the other nodes might already have deleted the replaced
            // table.
            return host.CanServeLocalCopy(tombstone.GroupId, requireFlushedLog: false)
                ? await StartAsync(tombstone.Table, skipDivergenceCheck: true, cancellationToken)
                : null;
        }
        catch (Exception e) when (e is InvalidDataException or StorageRefusedException)
        {
            return null;
        }
    }

    /// <summary>
    /// Forgets each open table whose Raft group the catalogue now lists under a different name. This can happen after the catalogue was
    /// replaced by a snapshot with a different history.
    /// </summary>
    private void ForgetRenamed(CatalogueState state)
    {
        foreach (CatalogueTable table in state.TablesIncludingRestores)
        {
            if (_runningTables.TryGetValue(table.GroupId, out ServedTable? running) && running.Name != table.Name)
                _runningTables.Remove(table.GroupId);
        }
    }

    private ServedTable? ReplacementOf(TombstoneRecord? tombstone)
    {
        // The replacement might have been replaced too, so follow the chain to a running table. Group ids increase along the chain, so the
        // loop always ends.
        while (tombstone is not null && tombstone.ReplacedBy > tombstone.GroupId)
        {
            if (_runningTables.TryGetValue(tombstone.ReplacedBy, out ServedTable? table))
                return table;
            tombstone = catalogue.FindTombstone(tombstone.ReplacedBy);
        }

        return null;
    }

    /// <summary>
    /// Waits for the catalogue to change. In the meantime, deletes each replaced table once its replacement is fully fetched.
    /// </summary>
    /// <returns>True if the catalogue only advanced. See <see cref="WaitForWorkAsync"/>.</returns>
    private async Task<bool> WaitForChangeAsync(CancellationToken cancellationToken)
    {
        Task<bool> changed = WaitForWorkAsync(cancellationToken);
        while (PendingReplacements.Any() && !changed.IsCompleted)
        {
            using CancellationTokenSource cancellation = new();
            await Task.WhenAny([changed, .. PendingReplacements.Select(table => table.WaitForInitialSyncAsync(time, cancellation.Token))]);
            await cancellation.CancelAsync();
            await DropAsync(_droppedGroups, cancellationToken);
        }

        return await changed;
    }
}
