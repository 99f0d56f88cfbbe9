using System.Collections.Immutable;
using Regatta.Server.Catalogue;
using Regatta.Storage;

namespace Regatta.Server.Lifecycle;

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
        List<(ServedTable Replacement, ServedTable Old)> replaying = [];
        foreach (long groupId in host.GroupsOnDisk.Where(state.DeletedGroupIds.Contains).OrderDescending())
        {
            if (catalogue.FindTombstone(groupId) is not { } tombstone || initialSync.IsGroupReused(tombstone.Table)
                || ReplacementOf(tombstone) is not { IsInitialSyncDone: false, Predecessor: null } replacement)
                continue;
            ServedTable? old = openBefore.GetValueOrDefault(groupId) ?? await ReopenAsync(tombstone, cancellationToken);
            if (old is { IsInitialSyncDone: true })
                replacement.Predecessor = old;
            else if (old is not null && !openBefore.ContainsKey(groupId))
                replaying.Add((replacement, old));
        }

        // After a crash, the rest of an old table can be in its Raft log. A forced promotion might need it.
        foreach ((ServedTable replacement, ServedTable old) in replaying)
            replacement.Predecessor ??= old;
    }

    /// <summary>
    /// After a restart, reopens an old table that a restore has replaced, to serve it until the new one is fetched. Returns null if that is
    /// not possible. The old table is then deleted.
    /// </summary>
    private async Task<ServedTable?> ReopenAsync(TombstoneRecord tombstone, CancellationToken cancellationToken)
    {
        if (reconciled.CatalogueRevision > 0 || host.MustFetchBeforeStart(tombstone.GroupId))
            return null;
        try
        {
            // If possible, skip the usual divergence check against the Raft leader. The other nodes might already have deleted the table.
            bool isUsable = host.CanServeLocalCopy(tombstone.GroupId, requireFlushedLog: false);
            return await StartAsync(tombstone.Table, skipDivergenceCheck: isUsable, cancellationToken);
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

    /// <summary>Whether the group was opened for a table that replaces another, and nothing of it has arrived.</summary>
    private bool IsEmptyReplacement(long groupId) =>
        _runningTables.GetValueOrDefault(groupId) is { Predecessor: not null, Group.Reader.Revision: 0 };

    /// <summary>Returns those of the deleted groups whose data nothing needs any more.</summary>
    /// <remarks>
    /// A forced promotion first records a fallback, and then checks that the new table has not arrived. This method runs after the arrival,
    /// and then looks for that record. With a read barrier on each side, at least one of them sees the other.
    /// </remarks>
    private async Task<long[]> SelectDroppableAsync(ImmutableHashSet<long> deleted, CancellationToken cancellationToken)
    {
        foreach (ServedTable arrived in PendingReplacements.Where(static table => table.IsInitialSyncDone))
            arrived.Predecessor = null;
        IEnumerable<long> stillServed = PendingReplacements.Select(static table => table.Predecessor!.Group.GroupId);
        long[] unused = [.. host.GroupsOnDisk.Where(deleted.Contains).Except(stillServed)];
        if (unused.All(IsGoneForGood))
            return unused;
        while (!(await catalogue.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
            cancellationToken.ThrowIfCancellationRequested();
        CatalogueState latest = catalogue.Read();
        return [.. unused.Where(latest.DeletedGroupIds.Contains).Except(latest.Tables.Select(static table => table.FallbackGroupId))];

        // A site fills a table before it names it, so it never falls back from a table that it has created.
        bool IsGoneForGood(long groupId) => catalogue.FindTombstone(groupId) is { ReplacedBy: var successor }
            && (successor == 0 || leadership.HasCreatedTable(CatalogueKeys.ToIncarnationNumber(successor)));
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
            await DropAsync(reconciled.DroppedGroups, cancellationToken);
        }

        return await changed;
    }
}
