using Regatta.Server.Catalogue;
using Regatta.Storage;

namespace Regatta.Server.Sites.Lifecycle;

// When a restore replaces a table, the node keeps serving the old table until it has fully fetched the new one.
internal sealed partial class TableReconciler
{
    /// <summary>The restored tables that are still being fetched while the node serves the old tables that they replace.</summary>
    private IEnumerable<ServedTable> Replacing => _running.Values.Where(static table => table.Replaced is not null);

    /// <summary>
    /// Chooses an old table to serve while a restored table is still being fetched. After several restores in a row, this is the newest one
    /// that was fully fetched.
    /// </summary>
    /// <param name="before">The tables that were open before this pass, by Raft group id.</param>
    private async Task KeepReplacedAsync(CatalogueState state, Dictionary<long, ServedTable> before, CancellationToken cancellationToken)
    {
        foreach (long groupId in host.OnDisk.Where(state.Dropped.Contains).OrderDescending())
        {
            if (catalogue.FindTombstone(groupId) is not { } tombstone
                || ReplacementOf(tombstone) is not { HasArrived: false, Replaced: null } coming)
                continue;
            if ((before.GetValueOrDefault(groupId) ?? await ReopenAsync(tombstone, cancellationToken)) is { HasArrived: true } last)
                coming.Replaced = last;
        }
    }

    /// <summary>
    /// After a restart, reopens an old table that a restore has replaced, to serve it until the new one is fetched. Returns null if that is
    /// not possible. The old table is then deleted.
    /// </summary>
    private async Task<ServedTable?> ReopenAsync(TombstoneRecord tombstone, CancellationToken cancellationToken)
    {
        if (Reached > 0)
            return null;
        try
        {
            // Skip the usual divergence check against the Raft leader, because the other nodes might already have deleted the replaced
            // table.
            return host.HasUsableState(tombstone.GroupId, withWholeLog: false)
                ? await StartAsync(tombstone.Table, isServedUncompared: true, cancellationToken)
                : null;
        }
        catch (Exception e) when (e is InvalidDataException or StorageRefusedException)
        {
            return null;
        }
    }

    private ServedTable? ReplacementOf(TombstoneRecord? tombstone)
    {
        // The replacement might have been replaced too, so follow the chain to a running table. Group ids increase along the chain, so the
        // loop always ends.
        while (tombstone is not null && tombstone.ReplacedBy > tombstone.GroupId)
        {
            if (_running.TryGetValue(tombstone.ReplacedBy, out ServedTable? table))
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
        while (Replacing.Any() && !changed.IsCompleted)
        {
            using CancellationTokenSource waiting = new();
            await Task.WhenAny([changed, .. Replacing.Select(table => table.WaitForArrivalAsync(time, waiting.Token))]);
            await waiting.CancelAsync();
            await DropAsync(_dropped, cancellationToken);
        }

        return await changed;
    }
}
