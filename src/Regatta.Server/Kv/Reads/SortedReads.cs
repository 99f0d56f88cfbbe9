using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Runs range reads with etcd's sorting and filters (<see cref="Selection"/>), alone or in a transaction, at the newest revision or an
/// earlier one. Thread-safe.
/// </summary>
internal sealed class SortedReads(ReadScheduler scheduler, ServerOptions options)
{
    public const string TooSlow = "the range could not be read completely in time; read a smaller range or set a later deadline";

    /// <summary>The maximum size of a reply. Sorted reads are not paged, so a read with a larger result fails.</summary>
    public long MostAnswerBytes => Math.Min(1 << 30, options.HeapBytes / 8);

    public ServerError AnswerTooLarge =>
        new(ErrorKind.ResourceExhausted,
            $"the response would be larger than {MostAnswerBytes >> 20} MiB: set a limit, and read the range in pages");

    /// <summary>Reads a range from this node's copy of the table, and returns it filtered and sorted in a single reply.</summary>
    /// <exception cref="ServerException">The revision cannot be read, the reply is too large, or the deadline passed.</exception>
    public async ValueTask<ReadResult> ReadAsync(ServedTable table, Selection selection, CallDeadline deadline)
    {
        ITableReader reader = table.Group.Reader;
        using ITableView view = selection.Revision > 0 ? OpenPast(reader, selection.Revision) : reader.OpenView();
        long revision = selection.Revision > 0 ? reader.Revision : view.Revision;
        try
        {
            // Count first, so that no records wait in memory meanwhile.
            RangePage? total = selection.IsCount() ? await scheduler.CountAsync(view, selection.Keys, deadline.Token) : null;
            RangePage page = total is not null && (selection.CountOnly || total.Count == 0) ? total : await scheduler.ReadAsync(
                () => new SelectionReader(view, selection, MostAnswerBytes) { Total = total?.Count }, isLarge: false, deadline.Token);
            return new ReadResult(table.Header(revision), page);
        }
        catch (RevisionCompactedException)
        {
            throw Failures.Of(TxnRefusal.Compacted).ToException();
        }
        catch (AnswerTooLargeException)
        {
            throw AnswerTooLarge.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired(TooSlow);
        }
    }

    /// <summary>
    /// Throws if the transaction reads a past revision that this node no longer has. Call this before proposing the transaction: reads of
    /// past revisions run only after the commit, when it is too late to refuse it.
    /// </summary>
    public static void ThrowIfLost(TxnCommand txn, ITableReader table)
    {
        foreach (long revision in PastRevisions(txn).Where(revision => revision >= table.Compacted && revision <= table.Revision))
            OpenPast(table, revision).Dispose();
    }

    /// <summary>
    /// Runs a transaction's reads of past revisions, and adds their responses to its result. It is safe to do this after the commit,
    /// because past revisions never change.
    /// </summary>
    public async ValueTask<TxnResult> CompleteAsync(ServedTable table, TxnCommand txn, TxnResult result, CallDeadline deadline) =>
        PastRevisions(txn).Any()
            ? result with { Responses = await CompleteAsync(txn, result.Succeeded, result.Responses, table, new(), deadline) }
            : result;

    private async Task<ImmutableArray<TxnOpResult>> CompleteAsync(
        TxnCommand txn, bool succeeded, ImmutableArray<TxnOpResult> responses, ServedTable table, StrongBox<long> bytes,
        CallDeadline deadline)
    {
        ImmutableArray<TxnOp> operations = succeeded ? txn.Success : txn.Failure;
        var complete = responses.ToArray();
        for (int i = 0; i < complete.Length; i++)
        {
            if (operations[i] is TxnOp.Txn inner && complete[i] is TxnOpResult.Txn answer)
            {
                var nested = await CompleteAsync(inner.Command, answer.Succeeded, answer.Responses, table, bytes, deadline);
                complete[i] = answer with { Responses = nested };
            }
            else if (operations[i] is TxnOp.Select { Selection.Revision: > 0 } read
                && await ReadAsync(table, read.Selection, deadline) is { Page: { } page })
            {
                bytes.Value += page.Records.Sum(static record => (long)record.Key.Length + record.Value.Length + PageSize.RecordBytes);
                if (bytes.Value > MostAnswerBytes)
                    throw AnswerTooLarge.ToException();
                complete[i] = new TxnOpResult.Range(page.Records, page.More, page.Count);
            }
        }

        return [.. complete];
    }

    private static IEnumerable<long> PastRevisions(TxnCommand txn) => !txn.IsEtcd ? []
        : txn.Operations.OfType<TxnOp.Select>().Select(static read => read.Selection.Revision).Where(static revision => revision > 0);

    /// <exception cref="ServerException">The revision cannot be read.</exception>
    public static ITableView OpenPast(ITableReader table, long revision)
    {
        if (!table.Staging.Owns(revision))
            throw ServerError.OtherRing(revision).ToException();
        if (revision > table.Revision)
            throw Failures.Of(TxnRefusal.FutureRevision).ToException();
        return revision < table.Compacted
            ? throw Failures.Of(TxnRefusal.Compacted).ToException()
            : table.OpenPast(revision) ?? throw Failures.Of(TxnRefusal.Compacted).ToException();
    }
}
