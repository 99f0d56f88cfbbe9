using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Reads;

/// <summary>Recognizes queries that count more keys than they return. They can take long, although their replies are small.</summary>
internal static class CountQueryClassifier
{
    /// <summary>
    /// Whether the query counts a range, and holds no records meanwhile. etcd's replies have the count of the whole range even if a limit
    /// cuts it short.
    /// </summary>
    public static bool IsCount(this Query query) => query switch
    {
        Query.Paged paged => paged.Range is { CountOnly: true, Keys.IsSingle: false },
        Query.Sorted sorted => sorted.EtcdRange.NeedsRangeCount(),
        Query.Transaction txn => txn.Command.IsCount(),
    };

    public static bool NeedsRangeCount(this EtcdRangeQuery selection) =>
        !selection.Keys.IsSingle && selection is { CountOnly: true } or { Limit: > 0, SortTarget: EtcdSortTarget.Key };

    public static bool IsCount(this TxnCommand txn) =>
        txn.Operations.Any() && txn.Operations.All(static operation => operation is TxnOp.Range { CountOnly: true, Keys.IsSingle: false });

    /// <summary>Returns a query that waits for all that the given range waits for, but looks only at its start key.</summary>
    public static Query ToBarrierQuery(this Query query) => query switch
    {
        Query.Sorted { EtcdRange: var read } => new Query.Sorted(new EtcdRangeQuery(KeyRange.Single(read.Keys.Start), CountOnly: true)),
        Query.Paged paged => ToBarrierQuery(paged.Range.Keys, paged.AtRevision),
        Query.Transaction txn => ToBarrierQuery(txn.Command.Operations.First().Keys(), revision: 0),
    };

    private static Query.Paged ToBarrierQuery(KeyRange keys, long revision) =>
        new(new RangeQuery(KeyRange.Single(keys.Start.IsEmpty ? new byte[1] : keys.Start), 0, KeysOnly: false, CountOnly: true), revision);
}
