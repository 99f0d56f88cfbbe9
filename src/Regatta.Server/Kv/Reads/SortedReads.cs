using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Reads;

/// <summary>Runs range reads with etcd's sorting and filters, at the newest revision or an earlier one. Thread-safe.</summary>
internal sealed class SortedReads(ReadScheduler scheduler, ServerOptions options)
{
    public const string TimeoutMessage = "the range could not be read completely in time; read a smaller range or set a later deadline";

    /// <summary>The maximum size of a reply. Sorted reads are not paged, so a read with a larger result fails.</summary>
    public long MaxResponseBytes => Math.Min(1 << 30, options.HeapBytes / 8);

    public ServerError ResponseTooLargeError =>
        new(ErrorKind.ResourceExhausted,
            $"the response would be larger than {MaxResponseBytes >> 20} MiB: set a limit, and read the range in pages");

    /// <exception cref="ServerException">The revision cannot be read, the reply is too large, or the deadline passed.</exception>
    public async ValueTask<ReadResult> ReadAsync(ServedTable table, EtcdRangeQuery selection, CallDeadline deadline)
    {
        ITableReader reader = table.Group.Reader;
        using ITableView view = selection.Revision > 0 ? OpenPastView(reader, selection.Revision) : reader.OpenView();
        long revision = selection.Revision > 0 ? reader.Revision : view.Revision;
        try
        {
            // Count first, so that no records wait in memory meanwhile.
            RangePage? total = null;
            if (selection.NeedsRangeCount())
                total = await scheduler.CountAsync(view, selection.Keys, deadline.Token);
            if (total is not null && (selection.CountOnly || total.Count == 0))
                return new ReadResult(table.Header(revision), total);
            RangePage page = await scheduler.ReadAsync(
                () => new EtcdRangeReader(view, selection, MaxResponseBytes) { TotalCount = total?.Count }, isLarge: false, deadline.Token);
            return new ReadResult(table.Header(revision), page);
        }
        catch (RevisionCompactedException)
        {
            throw RaftErrors.FromRefusal(TxnRefusal.Compacted).ToException();
        }
        catch (ResponseTooLargeException)
        {
            throw ResponseTooLargeError.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(TimeoutMessage);
        }
    }

    /// <summary>
    /// Throws if the transaction reads a past revision that this node no longer has. Call this before proposing the transaction: reads of
    /// past revisions run only after the commit, when it is too late to refuse it.
    /// </summary>
    public static void ThrowIfPastUnavailable(TxnCommand txn, ITableReader table)
    {
        foreach (long revision in PastRevisions(txn).Where(revision => revision >= table.CompactRevision && revision <= table.Revision))
            OpenPastView(table, revision).Dispose();
    }

    /// <summary>Reads of past revisions can safely run after the commit, because past revisions never change.</summary>
    public async ValueTask<TxnResult> AddPastReadsAsync(ServedTable table, TxnCommand txn, TxnResult result, CallDeadline deadline)
    {
        if (PastRevisions(txn).Any())
            return result with { Responses = await AddPastReadsAsync(txn, result.Succeeded, result.Responses, table, new(), deadline) };
        return result;
    }

    private async Task<ImmutableArray<TxnOpResult>> AddPastReadsAsync(
        TxnCommand txn, bool succeeded, ImmutableArray<TxnOpResult> responses, ServedTable table, StrongBox<long> bytes,
        CallDeadline deadline)
    {
        ImmutableArray<TxnOp> operations = succeeded ? txn.Success : txn.Failure;
        var results = responses.ToArray();
        for (int i = 0; i < results.Length; i++)
        {
            if (operations[i] is TxnOp.Txn inner && results[i] is TxnOpResult.Txn response)
            {
                var nested = await AddPastReadsAsync(inner.Command, response.Succeeded, response.Responses, table, bytes, deadline);
                results[i] = response with { Responses = nested };
            }
            else if (operations[i] is TxnOp.Select { Selection.Revision: > 0 } read
                && await ReadAsync(table, read.Selection, deadline) is { Page: { } page })
            {
                bytes.Value +=
                    page.Records.Sum(static record => (long)record.Key.Length + record.Value.Length + PageSize.RecordOverheadBytes);
                if (bytes.Value > MaxResponseBytes)
                    throw ResponseTooLargeError.ToException();
                results[i] = new TxnOpResult.Range(page.Records, page.More, page.Count);
            }
        }

        return [.. results];
    }

    private static IEnumerable<long> PastRevisions(TxnCommand txn)
    {
        if (!txn.IsEtcd)
            return [];
        return txn.Operations.OfType<TxnOp.Select>().Select(static read => read.Selection.Revision).Where(static revision => revision > 0);
    }

    /// <exception cref="ServerException">The revision cannot be read.</exception>
    public static ITableView OpenPastView(ITableReader table, long revision)
    {
        if (!table.RevisionScheme.OwnsRevision(revision))
            throw ServerError.OtherRing(revision).ToException();
        if (revision > table.Revision)
            throw RaftErrors.FromRefusal(TxnRefusal.FutureRevision).ToException();
        if (revision < table.CompactRevision)
            throw RaftErrors.FromRefusal(TxnRefusal.Compacted).ToException();
        return table.OpenViewAt(revision) ?? throw RaftErrors.FromRefusal(TxnRefusal.Compacted).ToException();
    }
}
