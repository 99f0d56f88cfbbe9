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
internal sealed class ReplyReservations(ServedTables tables, ReadScheduler scheduler, SortedReads sorted, ServerOptions options)
{
    // The work of finding one record, in the scheduler's units.
    private const int RecordUnits = 512;

    /// <summary>Reserves memory for the leader site's reply to a command.</summary>
    public async ValueTask ForForwardedAsync(Call call, ByteString table, TableCommand command)
    {
        // A reply of the native API has at most a page of ranges, and a page of previous values.
        long maxBytes = command is TxnCommand { IsEtcd: true } ? sorted.MostAnswerBytes : 2 * options.PageBytes;
        await ReserveAsync(call, await PredictAsync(call, table, OperationsOf(command), maxBytes));
    }

    /// <summary>Reserves memory for the leader site's reply to a range, or for one page at a time.</summary>
    public async ValueTask ForForwardedAsync(Call call, ByteString table, Query.Paged query)
    {
        RangeQuery range = query.Range;
        TxnOp.Select read = new(new Selection(range.Keys, range.Limit, query.Revision, range.KeysOnly, range.CountOnly));
        await ReserveAsync(call, await PredictAsync(call, table, [read], options.PageBytes));
    }

    /// <summary>Reserves memory for the reply to a transaction of etcd's API, before it is proposed.</summary>
    /// <exception cref="ServerException">The reply would be too large.</exception>
    public async ValueTask ForEtcdAsync(Call call, ByteString table, TxnCommand txn)
    {
        long bytes = await PredictAsync(call, table, OperationsOf(txn), sorted.MostAnswerBytes + 1);
        if (bytes > sorted.MostAnswerBytes)
        {
            throw new ServerException(
                ErrorKind.ResourceExhausted,
                $"the response would be larger than {sorted.MostAnswerBytes >> 20} MiB; nothing was written; "
                    + "read or change fewer keys at a time, or do not set prev_kv");
        }

        await ReserveAsync(call, bytes);
    }

    private static ValueTask ReserveAsync(Call call, long bytes) =>
        bytes > IReplyMemory.Small ? call.Memory.TakeReplyAsync(Math.Min(bytes, call.Memory.MaxReplyBytes), call.Cancellation) : default;

    /// <returns>The operations of both branches, or none if the command returns no records.</returns>
    private static TxnOp[] OperationsOf(TableCommand command) => command switch
    {
        PutCommand { WantPrevious: true } put => [new TxnOp.Put(put.Key, put.Value, WantPrevious: true)],
        DeleteRangeCommand { WantPrevious: true } delete => [new TxnOp.DeleteRange(delete.Range, WantPrevious: true, WantCount: true)],
        TxnCommand txn when txn.Operations.Any(static operation => Returned(operation) is not null) => [.. txn.Operations],
        _ => [],
    };

    private static Selection? Returned(TxnOp operation) => operation switch
    {
        TxnOp.Put { WantPrevious: true } put => new Selection(KeyRange.Single(put.Key)),
        TxnOp.DeleteRange { WantPrevious: true } delete => new Selection(delete.Keys),
        TxnOp.Range { CountOnly: false } range => new Selection(range.Keys, range.Limit, KeysOnly: range.KeysOnly),
        TxnOp.Select { Selection.CountOnly: false } read => read.Selection,
        _ => null,
    };

    /// <summary>Yields the size of each record in the reply, and 0 for each record that it looked at in vain.</summary>
    private static IEnumerable<long> Sizes(ITableReader table, TxnOp[] operations)
    {
        using ITableView newest = table.OpenView();
        List<TxnOp.Put> written = [];
        foreach (TxnOp operation in operations)
        {
            if (Returned(operation) is { } read)
            {
                using ITableView? past = read.Revision > 0 && read.Revision >= table.Compacted && read.Revision < newest.Revision
                    && table.Staging.Owns(read.Revision) ? table.OpenPast(read.Revision) : null;
                foreach (long size in Sizes(past ?? newest, read))
                    yield return size;
                // A read also sees the transaction's earlier puts.
                for (int i = 0; operation is TxnOp.Select && i < written.Count; i++)
                    yield return read.Keys.Contains(written[i].Key.Span) ? Size(read, written[i].Key.Length, written[i].Value.Length) : 0;
            }

            if (operation is TxnOp.Put put)
                written.Add(put);
        }
    }

    private static IEnumerable<long> Sizes(ITableView view, Selection read)
    {
        if (read.Keys.IsSingle)
        {
            bool isFound = view.TryGet(read.Keys.Start.Span, out _, out ReadOnlyMemory<byte> value);
            yield return isFound ? Size(read, read.Keys.Start.Length, value.Length) : 0;
            yield break;
        }

        using ITableCursor cursor = view.Scan(read.Keys);
        for (long left = read.Limit > 0 ? read.Limit : long.MaxValue; left > 0 && cursor.MoveNext(); left--)
            yield return Size(read, cursor.Key.Length, cursor.Value.Length);
        yield return 0;
    }

    private static long Size(Selection read, long keyBytes, long valueBytes) =>
        PageSize.RecordBytes + keyBytes + (read.KeysOnly ? 0 : valueBytes);

    /// <returns>The size of the reply's records, up to <paramref name="maxBytes"/>.</returns>
    private ValueTask<long> PredictAsync(Call call, ByteString name, TxnOp[] operations, long maxBytes) =>
        operations.Length > 0 && tables.Find(name) is { } table
            ? SumAsync(Sizes(table.Group.Reader, operations), maxBytes, call.Cancellation)
            : default;

    private async ValueTask<long> SumAsync(IEnumerable<long> sizes, long maxBytes, CancellationToken cancellationToken)
    {
        long bytes = 0;
        using IEnumerator<long> next = sizes.GetEnumerator();
        try
        {
            await scheduler.RunAsync(Advance, isLarge: false, cancellationToken);
        }
        catch (Exception e) when (e is TableClosedException or RevisionCompactedException || ServerError.OfStorage(e) is not null)
        {
            // The call may not need this replica. If it does, it fails with a better error.
        }

        return Math.Min(bytes, maxBytes);

        bool Advance(long units)
        {
            for (; units > 0; units -= RecordUnits + next.Current)
            {
                if (bytes >= maxBytes || !next.MoveNext())
                    return true;
                bytes += next.Current;
            }

            return false;
        }
    }
}
