using System.Collections.Immutable;
using Regatta.Core;

namespace Regatta.Server.Features.Quotas;

/// <summary>Upper bounds, which hold for both branches of a transaction. <c>NetBytes &lt;= AddedBytes</c>.</summary>
/// <param name="AddedBytes">The bytes added by creating keys and by making values longer.</param>
/// <param name="NetBytes">
/// <c>AddedBytes</c> minus the bytes that the write frees. Range deletes are ignored, because measuring them needs a scan.
/// </param>
internal readonly record struct WriteGrowth(long AddedBytes, long NetBytes)
{
    /// <summary>
    /// Returns the size of the records that a command puts, or 0 if it has no put. Reads the table only for puts that keep the existing
    /// value.
    /// </summary>
    public static long WrittenBytes(TableCommand command, ITableReader table) => command switch
    {
        PutCommand put => TableSizeCounter.SizeOfRecord(put.Key.Length, put.Value.Length),
        TxnCommand txn => Math.Max(WrittenBytes(txn.Success, table), WrittenBytes(txn.Failure, table)),
        _ => 0,
    };

    public static WriteGrowth Estimate(TableCommand command, ITableReader table)
    {
        if (command is PutCommand put)
            return Estimate([new TxnOp.Put(put.Key, put.Value, WantPrevious: false)], table);
        var txn = (TxnCommand)command;
        (WriteGrowth success, WriteGrowth failure) = (Estimate(txn.Success, table), Estimate(txn.Failure, table));
        // A branch that adds no bytes never exceeds the quota, so only the other branch matters.
        if (failure.AddedBytes == 0)
            return success;
        if (success.AddedBytes == 0)
            return failure;
        return new WriteGrowth(Math.Max(success.AddedBytes, failure.AddedBytes), Math.Max(success.NetBytes, failure.NetBytes));
    }

    private static WriteGrowth Estimate(ImmutableArray<TxnOp> branch, ITableReader table)
    {
        // For each key that the branch writes, the largest size that its record can have after the branch has run.
        Dictionary<ReadOnlyMemory<byte>, long> sizes = new(KeyComparer.Instance);
        foreach (TxnOp operation in branch)
        {
            switch (operation)
            {
                case TxnOp.Put put:
                    RecordSize(put.Key, WrittenBytes(put, table));
                    break;
                case TxnOp.DeleteRange { Keys.IsSingle: true } delete:
                    RecordSize(delete.Keys.Start, 0);
                    break;
                case TxnOp.Txn inner:
                    foreach (TxnOp.Put nestedPut in inner.Command.Operations.OfType<TxnOp.Put>())
                        RecordSize(nestedPut.Key, Math.Max(WrittenBytes(nestedPut, table), StoredBytes(nestedPut.Key, table)));
                    break;
            }
        }

        long[] changes = [.. sizes.Select(entry => entry.Value - StoredBytes(entry.Key, table))];
        return new WriteGrowth(changes.Where(static change => change > 0).Sum(), changes.Sum());

        void RecordSize(ReadOnlyMemory<byte> key, long size) => sizes[key] = Math.Max(size, sizes.GetValueOrDefault(key));
    }

    private static long WrittenBytes(ImmutableArray<TxnOp> branch, ITableReader table) =>
        branch.Sum(operation => WrittenBytes(operation, table));

    private static long WrittenBytes(TxnOp operation, ITableReader table) => operation switch
    {
        TxnOp.Put put => TableSizeCounter.SizeOfRecord(
            put.Key.Length, put.IgnoreValue ? GetValueLength(put.Key, table) ?? 0 : put.Value.Length),
        TxnOp.Txn inner => WrittenBytes(inner.Command, table),
        _ => 0,
    };

    private static long StoredBytes(ReadOnlyMemory<byte> key, ITableReader table) =>
        GetValueLength(key, table) is { } valueBytes ? TableSizeCounter.SizeOfRecord(key.Length, valueBytes) : 0;

    private static int? GetValueLength(ReadOnlyMemory<byte> key, ITableReader table)
    {
        using ITableView view = table.OpenView();
        return view.GetValueLength(key.Span);
    }
}
