using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Writes a <see cref="PrunePlan"/> in concurrent transactions. Each requires that its keys still have the mod revisions of the plan, so it
/// is safe to send twice, and overwrites no other client's change. Any thread may read the counters.
/// </summary>
internal sealed class PruneWriter(RegattaClient client, ByteString table, BulkWrites writes, int concurrency)
{
    private readonly PutWindow _window = new(concurrency, PutPipeline.MaxBytesInFlight);
    private long _created;
    private long _updated;
    private long _deleted;
    private long _skipped;
    private PruneFailure? _failure;

    public long Created => Volatile.Read(ref _created);

    public long Updated => Volatile.Read(ref _updated);

    public long Deleted => Volatile.Read(ref _deleted);

    /// <summary>The number of keys that another client has changed since the comparison.</summary>
    public long Skipped => Volatile.Read(ref _skipped);

    public long Done => Created + Updated + Deleted + Skipped;

    private bool HasFailed => Volatile.Read(ref _failure) is not null;

    /// <summary>Writes all puts, and then all deletes. Waits for the calls in flight, even after a failure or a cancellation.</summary>
    /// <returns>The first failure, or null.</returns>
    public async Task<PruneFailure?> RunAsync(PrunePlan plan, CancellationToken token)
    {
        await WriteAllAsync(plan.Puts.Read().Select(static put => Change.Of(put, ByteString.CopyFrom(put.Value.Span))), token);
        await WriteAllAsync(plan.Deletes.Read().Select(static delete => Change.Of(delete, value: null)), token);
        return _failure;
    }

    private async Task WriteAllAsync(IEnumerable<Change> changes, CancellationToken token)
    {
        try
        {
            foreach (Change[] batch in Batches(changes).TakeWhile(_ => !HasFailed))
            {
                int bytes = batch.Sum(static change => change.Bytes);
                await _window.EnterAsync(bytes, token);
                // DrainAsync waits for this task, which never throws.
                _ = WriteInWindowAsync(batch, bytes);
            }
        }
        catch (Exception e) when (e is OperationCanceledException or IOException)
        {
            Fail(e, rejected: null);
        }
        await _window.DrainAsync();

        async Task WriteInWindowAsync(Change[] batch, int bytes)
        {
            await WriteAsync(batch, token);
            _window.Leave(bytes);
        }
    }

    private IEnumerable<Change[]> Batches(IEnumerable<Change> changes)
    {
        List<Change> batch = [];
        int bytes = 0;
        foreach (Change change in changes)
        {
            batch.Add(change);
            bytes += change.Bytes;
            if (bytes < writes.BatchBytes)
                continue;
            yield return [.. batch];
            (batch, bytes) = ([], 0);
        }
        if (batch.Count > 0)
            yield return [.. batch];
    }

    /// <summary>Writes a batch. If a compare fails or the node rejects it, bisects it to find the cause.</summary>
    private async Task WriteAsync(Change[] batch, CancellationToken token)
    {
        try
        {
            token.ThrowIfCancellationRequested();
            if (HasFailed || await TryWriteAsync(batch, token))
                return;
        }
        catch (Exception e)
        {
            if (batch.Length == 1 || !writes.IsRejection(e))
            {
                Fail(e, writes.IsRejection(e) ? batch[0] : null);
                return;
            }
        }
        if (batch.Length == 1)
        {
            Interlocked.Increment(ref _skipped);
            return;
        }
        await WriteAsync(batch[..(batch.Length / 2)], token);
        await WriteAsync(batch[(batch.Length / 2)..], token);
    }

    private async Task<bool> TryWriteAsync(Change[] batch, CancellationToken token)
    {
        TxnRequest request = new()
        {
            Table = table,
            Compare = { batch.Select(static change => change.IsUnchanged()) },
            Success = { batch.Select(static change => change.Operation()) },
        };
        if (batch is [var only])
            request.Failure.Add(new RequestOp { RequestRange = new() { Key = only.Key } });
        TxnResponse reply = new();
        await writes.RetryAsync(
            () => writes.MeasureAsync(
                batch.Length,
                batch.Sum(static change => change.Bytes),
                async () => reply = await client.Kv.TxnAsync(request, CancellationToken.None)),
            _ => !HasFailed && !token.IsCancellationRequested);
        // The key can already be as planned, for example by an earlier attempt whose reply was lost.
        if (!reply.Succeeded && !(batch.Length == 1 && batch[0].IsDone(reply.Responses[0].ResponseRange)))
            return false;
        foreach (Change change in batch)
            Interlocked.Increment(ref change.Value is null ? ref _deleted : ref change.ModRevision == 0 ? ref _created : ref _updated);
        return true;
    }

    private void Fail(Exception error, Change? rejected) =>
        Interlocked.CompareExchange(ref _failure, new PruneFailure(error, rejected?.Key, rejected?.Line ?? 0), null);

    /// <param name="Value">Null for a delete.</param>
    private sealed record Change(ByteString Key, ByteString? Value, long ModRevision, long Line)
    {
        // The compare repeats the key.
        public int Bytes => BulkWrites.SizeOf(2 * Key.Length, Value?.Length ?? 0);

        public static Change Of(StoredRecord record, ByteString? value) =>
            new(ByteString.CopyFrom(record.Key.Span), value, record.ModRevision, record.Line);

        public Compare IsUnchanged() => new() { Key = Key, Target = Compare.Types.CompareTarget.Mod, ModRevision = ModRevision };

        public RequestOp Operation() =>
            Value is null ? new() { RequestDeleteRange = new() { Key = Key } } : new() { RequestPut = new() { Key = Key, Value = Value } };

        public bool IsDone(ResponseOp.Types.Range found) =>
            found.Kvs is [var stored] ? stored.Lease == 0 && stored.Value == Value : Value is null && !found.More;
    }
}

/// <summary>Why <c>import --prune</c> stopped writing.</summary>
/// <param name="Key">The key whose change the node rejected, or null for other failures.</param>
/// <param name="Line">That key's line in the input, or 0 if it has none.</param>
internal sealed record PruneFailure(Exception Error, ByteString? Key, long Line);
