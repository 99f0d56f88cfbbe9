using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>
/// Applies the access rules to leases, at the leader site. As in etcd a lease has no owner: a caller may renew it, revoke it and attach
/// keys to it if it may write all keys that the lease has. Thread-safe.
/// </summary>
internal sealed class LeaseAccess(Authorizer access)
{
    /// <summary>Authorizes a command for the leases that it revokes or attaches keys to.</summary>
    /// <exception cref="ServerException">The rules do not allow it.</exception>
    public async ValueTask AuthorizeAsync(Call call, ServedTable table, TableCommand command, CallDeadline deadline)
    {
        if (command is RevokeLeaseCommand revoke)
            await AuthorizeAsync(call, table, AccessRights.Write, [revoke.Id], deadline);
        if (command is not TxnCommand txn || CoversTable(call, table, AccessRights.Write))
            return;
        long[] leases = [.. txn.Operations.OfType<TxnOp.Put>().Select(static put => put.Lease).Where(static id => id != 0).Distinct()];
        await AuthorizeAsync(call, table, AccessRights.Write, leases, deadline);
    }

    /// <summary>The leases up to the first one that has keys which the caller may not write.</summary>
    /// <exception cref="ServerException">The first one is forbidden.</exception>
    public async ValueTask<IReadOnlyList<long>> RenewableAsync(
        Call call, ServedTable table, IReadOnlyList<long> leases, CallDeadline deadline)
    {
        if (CoversTable(call, table, AccessRights.Write))
            return leases;
        await AuthorizeAsync(call, table, AccessRights.Write, [leases[0]], deadline);
        return [leases[0], .. leases.Skip(1).TakeWhile(lease => table.Group.Reader.ReadLeaseKeys(lease)
            .All(key => access.Allows(call, new RequiredAccess(AccessRights.Write, table.Name, KeyRange.Single(key)))))];
    }

    /// <summary>Requires a right on all keys of some leases.</summary>
    /// <exception cref="ServerException">The rules do not allow it.</exception>
    public async ValueTask AuthorizeAsync(
        Call call, ServedTable table, AccessRights right, IReadOnlyList<long> leases, CallDeadline deadline)
    {
        if (leases.Count == 0 || CoversTable(call, table, right))
            return;
        // On a node that lags, another client's lease may have no keys yet.
        await table.Group.BarrierBeforeWriteAsync(deadline);
        foreach (long lease in leases)
            Authorize(call, table, right, lease, table.Group.Reader.ReadLeaseKeys(lease));
    }

    /// <summary>The keys of a lease, which may have got more since the call was authorized.</summary>
    /// <exception cref="ServerException">The caller may not read all of them.</exception>
    public IReadOnlyList<ReadOnlyMemory<byte>> Readable(Call call, ServedTable table, TableLease lease)
    {
        Authorize(call, table, AccessRights.Read, lease.Id, lease.Keys);
        return lease.Keys;
    }

    private void Authorize(Call call, ServedTable table, AccessRights right, long lease, IReadOnlyList<ReadOnlyMemory<byte>> keys) =>
        access.Authorize(call, keys.Select(key => new RequiredAccess(right, table.Name, KeyRange.Single(key)) { Lease = lease }));

    private bool CoversTable(Call call, ServedTable table, AccessRights right) =>
        access.Allows(call, new RequiredAccess(right, table.Name, RequiredAccess.AllKeys));
}
