using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>A permission that a call needs: one right on a key range of a table. It is checked against the access rules.</summary>
/// <param name="Right">A single right, not a combination of flags.</param>
/// <param name="Table">The table's name, or <see cref="AccessRule.AllTables"/>.</param>
internal readonly record struct RequiredAccess(AccessRights Right, string Table, KeyRange Keys)
{
    public static readonly KeyRange AllKeys = KeyRange.From(new byte[1]);

    public static readonly RequiredAccess SiteAdmin = new(AccessRights.Admin, AccessRule.AllTables, AllKeys);

    /// <summary>The lease id to show in the error message, if the call accesses the keys through a lease. Otherwise 0.</summary>
    public long LeaseId { get; init; }

    /// <summary>Whether this right is required of the calling site, rather than of the client on whose behalf the site calls.</summary>
    public bool AppliesToCallingSite => (Right & AccessRights.OfSites) != 0;

    /// <param name="right">One of <see cref="AccessRights.OfSites"/>: follow, forward or promote.</param>
    public static RequiredAccess OfCallingSite(AccessRights right) => new(right, AccessRule.AllTables, AllKeys);

    public static RequiredAccess Replicate(string table) => new(AccessRights.Follow, table, AllKeys);

    public static RequiredAccess Admin(string table) => new(AccessRights.Admin, table, AllKeys);

    public static RequiredAccess ReadAll(string table) => new(AccessRights.Read, table, AllKeys);

    /// <summary>Requires the right on any part of the table. The empty key range matches every rule's key prefix.</summary>
    public static RequiredAccess OnAnyKey(AccessRights right, string table) => new(right, table, KeyRange.Interval(default, default));

    /// <summary>The rights that a command needs, including the right to read whatever its reply can reveal.</summary>
    public static IEnumerable<RequiredAccess> For(string table, TableCommand command) => command switch
    {
        PutCommand put => Write(table, KeyRange.Single(put.Key), put.WantPrevious),
        DeleteRangeCommand delete => Write(table, delete.Range, delete.WantPrevious || delete.WantCount),
        TxnCommand txn => txn.AllCompares.Select(compare => new RequiredAccess(AccessRights.Read, table, compare.Keys))
            .Concat(txn.Operations.SelectMany(operation => For(table, operation, txn.IsEtcd)))
            .DefaultIfEmpty(OnAnyKey(AccessRights.Read, table)),
        // Access to a lease's keys is checked later by LeaseAuthorizer, because only the leader site knows all of those keys.
        GrantLeaseCommand or RevokeLeaseCommand => [OnAnyKey(AccessRights.Write, table)],
        _ => [Admin(table)],
    };

    public static IEnumerable<RequiredAccess> For(string table, Query query) => query switch
    {
        Query.Paged paged => [new RequiredAccess(AccessRights.Read, table, paged.Range.Keys)],
        Query.Sorted sorted => [new RequiredAccess(AccessRights.Read, table, sorted.EtcdRange.Keys)],
        Query.Transaction txn => For(table, txn.Command),
    };

    public static RequiredAccess[] Write(string table, KeyRange keys, bool alsoReads) =>
        alsoReads ? [new(AccessRights.Write, table, keys), new(AccessRights.Read, table, keys)] : [new(AccessRights.Write, table, keys)];

    public override string ToString()
    {
        string right = Right switch
        {
            AccessRights.Admin => "administer",
            AccessRights.Follow => "replicate",
            AccessRights.Release => "release changes to",
            AccessRights.Reject => "reject releases of",
            _ => AccessRule.FormatRights(Right),
        };
        // Truncate the table name. A client can send a very long one, and the error message must fit in a response header.
        string table = Table.Length > TableName.MaxLength ? Table[..TableName.MaxLength] + "..." : Table;
        if (Table == AccessRule.AllTables)
            return $"{right} all tables";
        if (Right is AccessRights.Admin or AccessRights.Follow or AccessRights.Release or AccessRights.Reject)
            return $"{right} table '{table}'";
        if (LeaseId != 0)
            return $"{right} all keys of lease {LeaseId:x} in table '{table}'";
        return $"{right} these keys of table '{table}'";
    }

    // Asking for the number of deleted keys normally requires read access. Deletes with etcd semantics are exempt, because they always
    // return that number.
    private static RequiredAccess[] For(string table, TxnOp operation, bool isEtcd) => operation switch
    {
        TxnOp.Put put => Write(table, put.Keys(), put.WantPrevious),
        TxnOp.DeleteRange delete => Write(table, delete.Keys, delete.WantPrevious || (delete.WantCount && !isEtcd)),
        _ => [new RequiredAccess(AccessRights.Read, table, operation.Keys())],
    };
}
