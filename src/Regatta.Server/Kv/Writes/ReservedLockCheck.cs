using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Writes;

/// <summary>Applies a table's <see cref="LockReservation"/>s to the writes of clients, whichever API they use. Thread-safe.</summary>
internal sealed class ReservedLockCheck(TableCatalogue catalogue, LockReservations reservations, Authorizer access)
{
    /// <summary>The reservations are stored in the transaction that names the table, so a node that serves it has them.</summary>
    /// <exception cref="ServerException">The write would take a reserved lock.</exception>
    public void ThrowIfTakesReservedLock(ServedTable table, TxnCommand txn)
    {
        if (!reservations.ByGroup.TryGetValue(table.Group.GroupId, out ReservedLocks? locks))
            return;
        long[] requested = LockReservation.FindRequestedLocks(txn);
        if (requested.Length == 0)
            return;
        LockReservation[] blocking =
            [.. locks.Reservations.Where(one => one.Lock == LockReservation.AllLocks || requested.Contains(one.Lock))];
        if (blocking.Length == 0)
            return;
        LockReservation longest = blocking.MaxBy(static one => one.Seconds);
        throw new ServerException(
            ErrorKind.LockReserved,
            $"table '{table.Name}' was restored or replaced, and a client of the former table can hold this lock for up to "
                + $"{longest.Seconds} more seconds; {RaftErrors.NotAppliedMessage}. If the former table's lock holders have stopped, "
                + $"run `regatta lease revoke {longest.Lease:x} --table {table.Name}`");
    }

    /// <summary>Ends the reservations of a lease. Their keys are unknown, so the caller must be allowed to write all keys.</summary>
    /// <returns>False if there was nothing that the caller could end.</returns>
    public async ValueTask<bool> TryRevokeAsync(Call call, ServedTable table, long lease, CallDeadline deadline)
    {
        bool hasFound = false;
        while (FindWithLease(table, lease) is { } locks)
        {
            if (!access.Allows(call, new RequiredAccess(AccessRights.Write, table.Name, RequiredAccess.AllKeys)))
                return false;
            call.EndIfDryRun();
            hasFound = true;
            TxnCommand update = locks.CreateUpdateCommand(locks.Reservations.Where(one => one.Lease != lease));
            (await catalogue.Group.ProposeAsync(update, deadline.Token)).ResultOrThrow<TxnResult>(deadline);
        }

        return hasFound;
    }

    private ReservedLocks? FindWithLease(ServedTable table, long lease)
    {
        ReservedLocks? locks = reservations.ByGroup.GetValueOrDefault(table.Group.GroupId);
        return locks is not null && locks.Reservations.Any(one => one.Lease == lease) ? locks : null;
    }
}
