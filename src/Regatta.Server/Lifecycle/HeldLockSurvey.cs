using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Storage;

namespace Regatta.Server.Lifecycle;

/// <summary>Finds the locks that clients can hold in a table that is about to be replaced. Thread-safe.</summary>
internal sealed class HeldLockSurvey(LockReservations reservations, ServedTables served, ReconciledTables reconciled, TimeProvider time)
{
    /// <summary>A damaged table has no quorum, and restoring it must still work.</summary>
    private static readonly TimeSpan BarrierTimeout = TimeSpan.FromSeconds(5);

    /// <param name="table">Must be frozen, so that no client is granted a further lock.</param>
    public async Task<LockReservation[]> FindAsync(CatalogueTable table, CancellationToken cancellationToken)
    {
        // The table may itself have replaced another a moment ago.
        LockReservation[] inherited = reservations.ByGroup.GetValueOrDefault(table.GroupId)?.Reservations ?? [];
        // The leases of an unfinished import belong to clients of its source.
        if (table.IsImporting)
            return inherited;
        (IReadOnlyList<TableLease> leases, bool isComplete) = await ReadLeasesAsync(table, cancellationToken);
        LockReservation[] unknown = isComplete ? [] : [LockReservation.OfAllLocks(LockReservation.ShortTtlSeconds)];
        return LockReservation.Combine([.. inherited, .. unknown, .. leases.SelectMany(LockReservation.Of)]);
    }

    private async Task<(IReadOnlyList<TableLease> Leases, bool IsComplete)> ReadLeasesAsync(
        CatalogueTable entry, CancellationToken cancellationToken)
    {
        await reconciled.WaitForCatalogueRevisionAsync(entry.ModRevision, cancellationToken);
        if (served.Snapshot.Find(entry.IncarnationNumber) is not { Group.UnavailableReason: null } table)
            return ([], false);
        using TimeLimit limit = new(BarrierTimeout, time, cancellationToken);
        try
        {
            bool isCurrent = (await table.Group.ReadBarrierAsync(limit.Token)).Succeeded;
            return (table.Group.Reader.ReadLeases(withKeys: true), isCurrent);
        }
        catch (Exception e) when (e is StorageException or InvalidDataException or TableClosedException)
        {
            return ([], false);
        }
    }
}
