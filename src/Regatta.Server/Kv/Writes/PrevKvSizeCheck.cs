using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Writes;

/// <summary>
/// Measures the size of the previous key-value pairs that a write will return (etcd's <c>prev_kv</c>), so that a write whose reply would be
/// too large is refused before it is proposed. Concurrent writes may still make the reply larger than measured.
/// </summary>
internal static class PrevKvSizeCheck
{
    // The overhead of a record on the wire: an upper bound for its tags, lengths, revisions and version. Matches what PageSize counts.
    private const int RecordOverheadBytes = 48;

    /// <summary>Counts the previous key-value pairs, plus the results of a transaction's reads.</summary>
    /// <returns>The size in bytes, or 0 for a command with etcd semantics, which <c>ReplyMemoryReserver</c> measures.</returns>
    /// <exception cref="ServerException">The previous key-value pairs are too large for a reply, or the deadline passed.</exception>
    public static long EstimateReplyBytes(ITableReader reader, TableCommand command, int pageBytes, CallDeadline deadline) => command switch
    {
        PutCommand { WantPrevious: true } put => Size(put.Key.Length, reader.Get(put.Key.Span, withValue: true).Value.Length),
        DeleteRangeCommand { WantPrevious: true } delete =>
            Measure(reader, [new TxnOp.DeleteRange(delete.Range, true, true)], [], pageBytes, deadline),
        TxnCommand { IsEtcd: false } txn => Measure(reader, txn.Success, txn.Failure, pageBytes, deadline),
        _ => 0,
    };

    private static long Measure(
        ITableReader reader, ImmutableArray<TxnOp> success, ImmutableArray<TxnOp> failure, int pageBytes, CallDeadline deadline)
    {
        if (!success.Any(ReturnsRecords) && !failure.Any(ReturnsRecords))
            return 0;
        using ITableView view = reader.OpenView();
        return Math.Max(Measure(view, success, pageBytes, deadline), Measure(view, failure, pageBytes, deadline));
    }

    private static bool ReturnsRecords(TxnOp operation) =>
        operation is TxnOp.Put { WantPrevious: true } or TxnOp.DeleteRange { WantPrevious: true } or TxnOp.Range { CountOnly: false };

    private static long Measure(ITableView view, ImmutableArray<TxnOp> branch, int pageBytes, CallDeadline deadline)
    {
        long budget = pageBytes;
        long readBytes = 0;
        foreach (TxnOp operation in branch)
        {
            if (operation is TxnOp.Put { WantPrevious: true } put)
                Charge(view, KeyRange.Single(put.Key), ref budget, pageBytes, deadline);
            else if (operation is TxnOp.DeleteRange { WantPrevious: true } delete)
                Charge(view, delete.Keys, ref budget, pageBytes, deadline);
            else if (operation is TxnOp.Range { CountOnly: false } range)
                readBytes += MaxRangeBytes(view, range.Keys, pageBytes);
        }

        return pageBytes - budget + Math.Min(readBytes, pageBytes);
    }

    /// <summary>Returns an upper bound on the bytes that a range read inside a transaction adds to the reply.</summary>
    private static long MaxRangeBytes(ITableView view, KeyRange keys, int pageBytes)
    {
        if (!keys.IsSingle)
            return pageBytes;
        return view.GetValueLength(keys.Start.Span) is { } valueBytes ? Size(keys.Start.Length, valueBytes) : 0;
    }

    private static void Charge(ITableView view, KeyRange keys, ref long budget, int pageBytes, CallDeadline deadline)
    {
        if (keys.IsSingle)
        {
            // A single record always fits in a reply. Count it anyway, because a transaction can have many single-key operations.
            if (view.GetValueLength(keys.Start.Span) is { } valueBytes && (budget -= Size(keys.Start.Length, valueBytes)) < 0)
                throw TooLargeError(pageBytes);
            return;
        }
        using ITableCursor cursor = view.Scan(keys);
        while (cursor.MoveNext())
        {
            if ((budget -= Size(cursor.Key.Length, cursor.ValueLength)) < 0)
                throw TooLargeError(pageBytes);
            if (deadline.Token.IsCancellationRequested)
                throw RaftErrors.ExpiredBeforeWrite(deadline);
        }
    }

    private static long Size(int keyBytes, int valueBytes) => (long)keyBytes + valueBytes + RecordOverheadBytes;

    private static ServerException TooLargeError(int pageBytes) => new(
        ErrorKind.TooLarge,
        $"prev_kv would return more than {pageBytes} bytes, the maximum size of a response; nothing was written; "
        + "change fewer keys at a time, or do not set prev_kv");
}
