using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>
/// Applies the access rules to leases, at the leader site. As in etcd, a lease has no owner. Any caller with write access to all of a
/// lease's keys can renew it, revoke it and attach keys to it. Thread-safe.
/// </summary>
internal sealed class LeaseAuthorizer(Authorizer access)
{
    /// <summary>If the command revokes a lease or attaches a key to one, checks that the caller may write all keys of that lease.</summary>
    /// <exception cref="ServerException">The rules do not allow the command.</exception>
    public async ValueTask AuthorizeAsync(Call call, ServedTable table, TableCommand command, CallDeadline deadline)
    {
        if (command is RevokeLeaseCommand revoke)
            await AuthorizeAsync(call, table, AccessRights.Write, [revoke.Id], deadline);
        if (command is not TxnCommand txn || CoversTable(call, table, AccessRights.Write))
            return;
        long[] leases = [.. txn.Operations.OfType<TxnOp.Put>().Select(static put => put.LeaseId).Where(static id => id != 0).Distinct()];
        await AuthorizeAsync(call, table, AccessRights.Write, leases, deadline);
    }

    /// <summary>Returns the leases in order, stopping before the first one that the caller may not renew.</summary>
    /// <exception cref="ServerException">The caller is not allowed to renew the first lease.</exception>
    public async ValueTask<IReadOnlyList<long>> GetRenewableAsync(
        Call call, ServedTable table, IReadOnlyList<long> leases, CallDeadline deadline)
    {
        if (CoversTable(call, table, AccessRights.Write))
            return leases;
        await AuthorizeAsync(call, table, AccessRights.Write, [leases[0]], deadline);
        return [leases[0], .. leases.Skip(1).TakeWhile(lease => table.Group.Reader.ReadLeaseKeys(lease)
            .All(key => access.Allows(call, new RequiredAccess(AccessRights.Write, table.Name, KeyRange.Single(key)))))];
    }

    /// <summary>Checks that the caller has the given right on every key attached to the given leases.</summary>
    /// <exception cref="ServerException">The rules do not allow it.</exception>
    public async ValueTask AuthorizeAsync(
        Call call, ServedTable table, AccessRights right, IReadOnlyList<long> leases, CallDeadline deadline)
    {
        if (leases.Count == 0 || CoversTable(call, table, right))
            return;
        // Catch up first: a lagging node might not see the keys of another client's lease yet, and would wrongly allow the call.
        await table.Group.BarrierBeforeWriteAsync(deadline);
        foreach (long lease in leases)
            Authorize(call, table, right, lease, table.Group.Reader.ReadLeaseKeys(lease));
    }

    /// <summary>Checks access again, because more keys might have been attached since the call was authorized.</summary>
    /// <exception cref="ServerException">The caller is not allowed to read all of the keys.</exception>
    public IReadOnlyList<ReadOnlyMemory<byte>> AuthorizeAndGetKeys(Call call, ServedTable table, TableLease lease)
    {
        Authorize(call, table, AccessRights.Read, lease.Id, lease.Keys);
        return lease.Keys;
    }

    private void Authorize(Call call, ServedTable table, AccessRights right, long lease, IReadOnlyList<ReadOnlyMemory<byte>> keys) =>
        access.Authorize(call, keys.Select(key => new RequiredAccess(right, table.Name, KeyRange.Single(key)) { LeaseId = lease }));

    private bool CoversTable(Call call, ServedTable table, AccessRights right) =>
        access.Allows(call, new RequiredAccess(right, table.Name, RequiredAccess.AllKeys));
}
