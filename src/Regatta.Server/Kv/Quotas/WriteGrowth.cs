using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Kv.Quotas;

/// <summary>
/// Upper bounds on how many bytes a write adds to a table. For a transaction, they hold for both branches. <c>Net &lt;= Added</c>.
/// </summary>
/// <param name="Added">The bytes added by creating keys and by making values longer.</param>
/// <param name="Net">
/// <c>Added</c> minus the bytes that the write frees. Range deletes are ignored, because measuring them needs a scan.
/// </param>
internal readonly record struct WriteGrowth(long Added, long Net)
{
    /// <summary>
    /// Returns the size of the records that a command puts, or 0 if it has no put. Reads the table only for puts that keep the existing
    /// value.
    /// </summary>
    public static long Written(TableCommand command, ITableReader table) => command switch
    {
        PutCommand put => SizeCounter.Of(put.Key.Span, put.Value.Span),
        TxnCommand txn => Math.Max(Written(txn.Success, table), Written(txn.Failure, table)),
        _ => 0,
    };

    /// <summary>
    /// Computes how many bytes a put or transaction can add to the table, allowing for the records that it would replace.
    /// </summary>
    public static WriteGrowth Of(TableCommand command, ITableReader table)
    {
        if (command is PutCommand put)
            return Of([new TxnOp.Put(put.Key, put.Value, WantPrevious: false)], table);
        var txn = (TxnCommand)command;
        (WriteGrowth success, WriteGrowth failure) = (Of(txn.Success, table), Of(txn.Failure, table));
        // A branch that adds no bytes never exceeds the quota, so only the other branch matters.
        return failure.Added == 0 ? success
            : success.Added == 0 ? failure
            : new WriteGrowth(Math.Max(success.Added, failure.Added), Math.Max(success.Net, failure.Net));
    }

    private static WriteGrowth Of(ImmutableArray<TxnOp> branch, ITableReader table)
    {
        // For each key that the branch writes, the largest size that its record can have after the branch has run.
        Dictionary<ReadOnlyMemory<byte>, long> sizes = new(KeyComparer.Instance);
        foreach (TxnOp operation in branch)
        {
            switch (operation)
            {
                case TxnOp.Put put:
                    Raise(put.Key, Written(put, table));
                    break;
                case TxnOp.DeleteRange { Keys.IsSingle: true } delete:
                    Raise(delete.Keys.Start, 0);
                    break;
                case TxnOp.Txn inner:
                    foreach (TxnOp.Put possible in inner.Command.Operations.OfType<TxnOp.Put>())
                        Raise(possible.Key, Math.Max(Written(possible, table), Stored(possible.Key, table)));
                    break;
            }
        }

        long[] changes = [.. sizes.Select(one => one.Value - Stored(one.Key, table))];
        return new WriteGrowth(changes.Where(static change => change > 0).Sum(), changes.Sum());

        void Raise(ReadOnlyMemory<byte> key, long size) => sizes[key] = Math.Max(size, sizes.GetValueOrDefault(key));
    }

    private static long Written(ImmutableArray<TxnOp> branch, ITableReader table) => branch.Sum(operation => Written(operation, table));

    private static long Written(TxnOp operation, ITableReader table) => operation switch
    {
        TxnOp.Put put => SizeCounter.Of(put.Key.Span, (put.KeepsValue ? table.Get(put.Key.Span, withValue: true).Value : put.Value).Span),
        TxnOp.Txn inner => Written(inner.Command, table),
        _ => 0,
    };

    private static long Stored(ReadOnlyMemory<byte> key, ITableReader table) =>
        table.Get(key.Span, withValue: true) is { Found: true } read ? SizeCounter.Of(key.Span, read.Value.Span) : 0;
}
