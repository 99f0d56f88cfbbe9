using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>
/// Applies the access rules to leases, at the leader site. As in etcd, a lease has no owner. Any caller with write access to all of a
/// lease's keys can renew it, revoke it and attach keys to it. Thread-safe.
/// </summary>
internal sealed class LeaseAuthorizer(Authorizer access, TimeProvider time)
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
    /// <param name="applyWait">How long to wait for this node to catch up, if it already knows keys of the first lease.</param>
    /// <exception cref="ServerException">The caller is not allowed to renew the first lease.</exception>
    public async ValueTask<IReadOnlyList<long>> GetRenewableAsync(
        Call call, ServedTable table, IReadOnlyList<long> leases, TimeSpan applyWait, CallDeadline deadline)
    {
        if (CoversTable(call, table, AccessRights.Write))
            return leases;
        bool isCaughtUp;
        using (TimeLimit limit = new(applyWait, time, deadline.Token))
            isCaughtUp = (await table.Group.ReadBarrierAsync(limit.Token)).Succeeded;
        // A renewal must not wait for other clients' writes. A lagging node therefore accepts the caller's rights on the keys that it
        // knows. If it knows none, the lease might be another client's.
        long[] allowed = [.. leases.TakeWhile(MayRenew)];
        if (allowed.Length > 0)
            return allowed;
        await AuthorizeAsync(call, table, AccessRights.Write, [leases[0]], deadline);
        return [leases[0]];

        bool MayRenew(long lease)
        {
            bool hasKeys = false;
            bool hasForbiddenKey = false;
            table.Group.Reader.ScanLeaseKeys(lease, key =>
            {
                KeyRange? range = access.FindAllowedRange(call, AccessRights.Write, table.Name, key);
                hasKeys = true;
                hasForbiddenKey |= range is null;
                return range?.End ?? default;
            });
            return !hasForbiddenKey && (isCaughtUp || hasKeys);
        }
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
        {
            // One key is read for each range that the caller's rules allow, however many keys the lease has.
            table.Group.Reader.ScanLeaseKeys(lease, key =>
            {
                Authorize(call, table, right, lease, [key]);
                // There is no range only if the rules have just changed.
                return access.FindAllowedRange(call, right, table.Name, key)?.End ?? (byte[])[.. key.Span, 0];
            });
        }
    }

    /// <summary>Checks access again, because more keys might have been attached since the call was authorized.</summary>
    /// <exception cref="ServerException">The caller is not allowed to read all of the keys.</exception>
    public IReadOnlyList<ReadOnlyMemory<byte>> AuthorizeAndGetKeys(Call call, ServedTable table, long lease)
    {
        IReadOnlyList<ReadOnlyMemory<byte>> keys = table.Group.Reader.ReadLeaseKeys(lease);
        Authorize(call, table, AccessRights.Read, lease, keys);
        return keys;
    }

    private void Authorize(Call call, ServedTable table, AccessRights right, long lease, IReadOnlyList<ReadOnlyMemory<byte>> keys) =>
        access.Authorize(call, keys.Select(key => new RequiredAccess(right, table.Name, KeyRange.Single(key)) { LeaseId = lease }));

    private bool CoversTable(Call call, ServedTable table, AccessRights right) =>
        access.Allows(call, new RequiredAccess(right, table.Name, RequiredAccess.AllKeys));
}
