using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Reserves memory in advance for replies that cannot be dropped and read again: those of writes, and those that the leader site sends.
/// Their size is predicted from this node's replica, so concurrent writes and lag can make them larger. Thread-safe.
/// </summary>
internal sealed class ReplyMemoryReserver(ServedTables tables, ReadScheduler scheduler, SortedReads sorted, ServerOptions options)
{
    // The work of finding one record, in the scheduler's units.
    private const int WorkUnitsPerRecord = 512;

    /// <exception cref="ServerException">The reply to a write of etcd's API would be too large for this node to receive.</exception>
    public async ValueTask ReserveForwardedAsync(Call call, ByteString table, TableCommand command)
    {
        if (command is TxnCommand { IsEtcd: true, IsReadOnly: false } write)
        {
            await ReserveOrRefuseAsync(call, table, write, options.ReplicationMaxReceiveBytes);
            return;
        }

        // A reply of the native API has at most a page of ranges, and a page of previous values.
        long maxBytes = command is TxnCommand { IsEtcd: true } ? options.ReplicationMaxReceiveBytes : 2 * options.PageBytes;
        await ReserveAsync(call, await EstimateBytesAsync(call, table, OperationsOf(command), maxBytes));
    }

    public async ValueTask ReserveForwardedAsync(Call call, ByteString table, Query.Paged query)
    {
        RangeQuery range = query.Range;
        TxnOp.Select read = new(new EtcdRangeQuery(range.Keys, range.Limit, query.Revision, range.KeysOnly, range.CountOnly));
        await ReserveAsync(call, await EstimateBytesAsync(call, table, [read], options.PageBytes));
    }

    /// <summary>Reserves memory for the reply to a transaction of etcd's API, before it is proposed.</summary>
    /// <exception cref="ServerException">The reply would be too large.</exception>
    public ValueTask ReserveEtcdAsync(Call call, ByteString table, TxnCommand txn) =>
        ReserveOrRefuseAsync(call, table, txn, sorted.MaxResponseBytes);

    private async ValueTask ReserveOrRefuseAsync(Call call, ByteString table, TxnCommand txn, long maxBytes)
    {
        long bytes = await EstimateBytesAsync(call, table, OperationsOf(txn), maxBytes + 1);
        if (bytes > maxBytes)
        {
            throw new ServerException(
                ErrorKind.ResourceExhausted,
                $"the response would be larger than {maxBytes >> 20} MiB; nothing was written; "
                    + "read or change fewer keys at a time, or do not set prev_kv");
        }

        await ReserveAsync(call, bytes);
    }

    private static ValueTask ReserveAsync(Call call, long bytes)
    {
        if (bytes <= IReplyMemoryBudget.MaxUnreservedBytes)
            return default;
        return call.ReplyMemory.ReserveAsync(Math.Min(bytes, call.ReplyMemory.MaxReplyBytes), call.Cancellation);
    }

    /// <returns>The operations of both branches, or none if the command returns no records.</returns>
    private static TxnOp[] OperationsOf(TableCommand command) => command switch
    {
        PutCommand { WantPrevious: true } put => [new TxnOp.Put(put.Key, put.Value, WantPrevious: true)],
        DeleteRangeCommand { WantPrevious: true } delete => [new TxnOp.DeleteRange(delete.Range, WantPrevious: true, WantCount: true)],
        TxnCommand txn when txn.Operations.Any(static operation => GetQueryForReturnedRecords(operation) is not null) =>
            [.. txn.Operations],
        _ => [],
    };

    private static EtcdRangeQuery? GetQueryForReturnedRecords(TxnOp operation) => operation switch
    {
        TxnOp.Put { WantPrevious: true } put => new EtcdRangeQuery(KeyRange.Single(put.Key)),
        TxnOp.DeleteRange { WantPrevious: true } delete => new EtcdRangeQuery(delete.Keys),
        TxnOp.Range { CountOnly: false } range => new EtcdRangeQuery(range.Keys, range.Limit, KeysOnly: range.KeysOnly),
        TxnOp.Select { Selection.CountOnly: false } read => read.Selection,
        _ => null,
    };

    /// <summary>Yields the size of each record in the reply, and 0 for each record that it looked at in vain.</summary>
    private static IEnumerable<long> RecordSizes(ITableReader table, TxnOp[] operations)
    {
        using ITableView newest = table.OpenView();
        List<TxnOp.Put> puts = [];
        foreach (TxnOp operation in operations)
        {
            if (GetQueryForReturnedRecords(operation) is { } read)
            {
                using ITableView? past = TryOpenPastView(table, read.Revision, newest.Revision);
                foreach (long size in RecordSizes(past ?? newest, read))
                    yield return size;
                // A read also sees the transaction's earlier puts.
                for (int i = 0; operation is TxnOp.Select && i < puts.Count; i++)
                {
                    TxnOp.Put earlier = puts[i];
                    bool isRead = read.Keys.Contains(earlier.Key.Span);
                    yield return isRead ? EstimateRecordBytes(read, earlier.Key.Length, earlier.Value.Length) : 0;
                }
            }

            if (operation is TxnOp.Put put)
                puts.Add(put);
        }
    }

    private static ITableView? TryOpenPastView(ITableReader table, long revision, long newestRevision)
    {
        bool isPast = revision > 0 && revision < newestRevision;
        if (!isPast || revision < table.CompactRevision || !table.RevisionScheme.OwnsRevision(revision))
            return null;
        return table.OpenViewAt(revision);
    }

    private static IEnumerable<long> RecordSizes(ITableView view, EtcdRangeQuery read)
    {
        if (read.Keys.IsSingle)
        {
            int? valueBytes = view.GetValueLength(read.Keys.Start.Span);
            yield return valueBytes is null ? 0 : EstimateRecordBytes(read, read.Keys.Start.Length, valueBytes.Value);
            yield break;
        }

        using ITableCursor cursor = view.Scan(read.Keys);
        for (long remaining = read.Limit > 0 ? read.Limit : long.MaxValue; remaining > 0 && cursor.MoveNext(); remaining--)
            yield return EstimateRecordBytes(read, cursor.Key.Length, read.KeysOnly ? 0 : cursor.ValueLength);
        yield return 0;
    }

    private static long EstimateRecordBytes(EtcdRangeQuery read, long keyBytes, long valueBytes) =>
        PageSize.RecordOverheadBytes + keyBytes + (read.KeysOnly ? 0 : valueBytes);

    private ValueTask<long> EstimateBytesAsync(Call call, ByteString name, TxnOp[] operations, long maxBytes)
    {
        if (operations.Length == 0 || tables.Find(name) is not { } table)
            return default;
        return SumAsync(RecordSizes(table.Group.Reader, operations), maxBytes, call.Cancellation);
    }

    private async ValueTask<long> SumAsync(IEnumerable<long> sizes, long maxBytes, CancellationToken cancellationToken)
    {
        long bytes = 0;
        using IEnumerator<long> enumerator = sizes.GetEnumerator();
        try
        {
            await scheduler.RunAsync(Advance, isLarge: false, cancellationToken);
        }
        catch (Exception e)
            when (e is TableClosedException or RevisionCompactedException || ServerError.FromStorageException(e) is not null)
        {
            // The call may not need this replica. If it does, it fails with a better error.
        }

        return Math.Min(bytes, maxBytes);

        bool Advance(long units)
        {
            for (; units > 0; units -= WorkUnitsPerRecord + enumerator.Current)
            {
                if (bytes >= maxBytes || !enumerator.MoveNext())
                    return true;
                bytes += enumerator.Current;
            }

            return false;
        }
    }
}
