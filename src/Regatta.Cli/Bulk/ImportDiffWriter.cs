using Google.Protobuf;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Writes an <see cref="ImportDiffPlan"/> in concurrent transactions. Each requires that its keys still have the mod revisions of the plan,
/// so it is safe to send twice, and overwrites no other client's change. Any thread may read the counters.
/// </summary>
internal sealed class ImportDiffWriter(RegattaClient client, ByteString table, BulkWritePolicy policy, int concurrency)
{
    private readonly InFlightLimiter _inFlightLimiter = new(concurrency, PutPipeline.MaxBytesInFlight);
    private long _createdCount;
    private long _updatedCount;
    private long _deletedCount;
    private long _conflictCount;
    private ImportDiffFailure? _failure;

    /// <summary>Whether the client only checks its writes, so that its replies say nothing about the compares.</summary>
    public bool IsDryRun { get; init; }

    public long CreatedCount => Volatile.Read(ref _createdCount);

    public long UpdatedCount => Volatile.Read(ref _updatedCount);

    public long DeletedCount => Volatile.Read(ref _deletedCount);

    /// <summary>The number of keys that another client has changed since the comparison.</summary>
    public long ConflictCount => Volatile.Read(ref _conflictCount);

    public long ProcessedCount => CreatedCount + UpdatedCount + DeletedCount + ConflictCount;

    private bool HasFailed => Volatile.Read(ref _failure) is not null;

    /// <summary>Writes all puts, and then all deletes. Waits for the calls in flight, even after a failure or a cancellation.</summary>
    /// <returns>The first failure, or null.</returns>
    public async Task<ImportDiffFailure?> RunAsync(ImportDiffPlan plan, CancellationToken token)
    {
        await WriteAllAsync(plan.Puts.Read().Select(static put => GuardedKeyWrite.From(put, ByteString.CopyFrom(put.Value.Span))), token);
        await WriteAllAsync(plan.Deletes.Read().Select(static delete => GuardedKeyWrite.From(delete, value: null)), token);
        return _failure;
    }

    /// <summary>
    /// For a dry run: checks only the right to change each key. A delete needs the same right as a put, but sends no value, and meets no
    /// quota.
    /// </summary>
    /// <returns>The first failure, or null.</returns>
    public async Task<ImportDiffFailure?> CheckRightsAsync(ImportDiffPlan plan, CancellationToken token)
    {
        IEnumerable<ImportRecord> changes = plan.Puts.Read().Concat(plan.Deletes.Read());
        await WriteAllAsync(changes.Select(static change => GuardedKeyWrite.From(change, value: null)), token);
        return _failure;
    }

    private async Task WriteAllAsync(IEnumerable<GuardedKeyWrite> changes, CancellationToken token)
    {
        try
        {
            foreach (GuardedKeyWrite[] batch in SplitIntoBatches(changes).TakeWhile(_ => !HasFailed))
            {
                int bytes = batch.Sum(static change => change.EstimatedTxnBytes);
                await _inFlightLimiter.AcquireAsync(bytes, token);
                // DrainAsync waits for this task, which never throws.
                _ = WriteInWindowAsync(batch, bytes);
            }
        }
        catch (Exception e) when (e is OperationCanceledException or IOException)
        {
            RecordFailure(e, rejected: null);
        }
        await _inFlightLimiter.DrainAsync();

        async Task WriteInWindowAsync(GuardedKeyWrite[] batch, int bytes)
        {
            await WriteOrBisectAsync(batch, token);
            _inFlightLimiter.Release(bytes);
        }
    }

    private IEnumerable<GuardedKeyWrite[]> SplitIntoBatches(IEnumerable<GuardedKeyWrite> changes)
    {
        List<GuardedKeyWrite> batch = [];
        int bytes = 0;
        foreach (GuardedKeyWrite change in changes)
        {
            batch.Add(change);
            bytes += change.EstimatedTxnBytes;
            if (bytes < policy.TargetBatchBytes)
                continue;
            yield return [.. batch];
            (batch, bytes) = ([], 0);
        }
        if (batch.Count > 0)
            yield return [.. batch];
    }

    /// <summary>Writes a batch. If a compare fails or the node rejects it, bisects it to find the cause.</summary>
    private async Task WriteOrBisectAsync(GuardedKeyWrite[] batch, CancellationToken token)
    {
        try
        {
            token.ThrowIfCancellationRequested();
            if (HasFailed || await TryWriteAsync(batch, token))
                return;
        }
        catch (Exception e)
        {
            if (batch.Length == 1 || !policy.IsPermanentRejection(e))
            {
                RecordFailure(e, policy.IsPermanentRejection(e) ? batch[0] : null);
                return;
            }
        }
        if (batch.Length == 1)
        {
            Interlocked.Increment(ref _conflictCount);
            return;
        }
        await WriteOrBisectAsync(batch[..(batch.Length / 2)], token);
        await WriteOrBisectAsync(batch[(batch.Length / 2)..], token);
    }

    private async Task<bool> TryWriteAsync(GuardedKeyWrite[] batch, CancellationToken token)
    {
        TxnRequest request = new()
        {
            Table = table,
            Compare = { batch.Select(static change => change.ToModRevisionCompare()) },
            Success = { batch.Select(static change => change.ToRequestOp()) },
        };
        if (batch is [var singleChange])
            request.Failure.Add(new RequestOp { RequestRange = new() { Key = singleChange.Key } });
        TxnResponse reply = new();
        long sentAfter = client.Kv.FindSeenTable(table)?.Revision ?? 0;
        bool isUnanswered = false;
        await policy.RetryAsync(SendUnlessAppliedAsync, CanRetry);
        // The key can already be as planned, for example by an earlier attempt whose reply was lost.
        if (!IsDryRun && !reply.Succeeded && !(batch.Length == 1 && batch[0].IsAlreadyApplied(reply.Responses[0].ResponseRange)))
            return false;
        foreach (GuardedKeyWrite change in batch)
        {
            if (change.Value is null)
                Interlocked.Increment(ref _deletedCount);
            else if (change.ModRevision == 0)
                Interlocked.Increment(ref _createdCount);
            else
                Interlocked.Increment(ref _updatedCount);
        }

        return true;

        // The compare of a new key passes again if another client has deleted the key since the first attempt.
        async Task SendUnlessAppliedAsync()
        {
            if (isUnanswered && await HasCreatedKeysAsync(batch, sentAfter))
            {
                reply = new TxnResponse { Succeeded = true };
                return;
            }

            await policy.SendAndAdaptBatchSizeAsync(
                batch.Length,
                batch.Sum(static change => change.EstimatedTxnBytes),
                async () => reply = await client.Kv.TxnAsync(request, CancellationToken.None));
        }

        bool CanRetry(RegattaException failure)
        {
            isUnanswered |= failure.Kind == FailureKind.OutcomeUnknown;
            return !HasFailed && !token.IsCancellationRequested;
        }
    }

    private async Task<bool> HasCreatedKeysAsync(GuardedKeyWrite[] batch, long sentAfter)
    {
        PutRecord[] created = [.. batch.Where(static change => change.Creates).Select(static put => put.ToRecord())];
        return created.Length > 0 && await new UnansweredPuts(client, table, created).WereAppliedAsync(sentAfter);
    }

    private void RecordFailure(Exception error, GuardedKeyWrite? rejected) =>
        Interlocked.CompareExchange(ref _failure, new ImportDiffFailure(error, rejected?.Key, rejected?.InputLine ?? 0), null);

    /// <param name="Value">Null for a delete.</param>
    private sealed record GuardedKeyWrite(ByteString Key, ByteString? Value, long ModRevision, long InputLine)
    {
        // The compare repeats the key.
        public int EstimatedTxnBytes => BulkWritePolicy.SizeOf(2 * Key.Length, Value?.Length ?? 0);

        public bool Creates => Value is not null && ModRevision == 0;

        public static GuardedKeyWrite From(ImportRecord record, ByteString? value) =>
            new(ByteString.CopyFrom(record.Key.Span), value, record.ExistingModRevision, record.InputLine);

        public PutRecord ToRecord() => new(InputLine, Key, Value!);

        public Compare ToModRevisionCompare() => new() { Key = Key, Target = Compare.Types.CompareTarget.Mod, ModRevision = ModRevision };

        public RequestOp ToRequestOp() =>
            Value is null ? new() { RequestDeleteRange = new() { Key = Key } } : new() { RequestPut = new() { Key = Key, Value = Value } };

        public bool IsAlreadyApplied(ResponseOp.Types.Range range) =>
            range.Kvs is [var stored] ? stored.Lease == 0 && stored.Value == Value : Value is null && !range.More;
    }
}

/// <param name="Key">The key whose change the node rejected, or null for other failures.</param>
/// <param name="InputLine">That key's line in the input, or 0 if it has none.</param>
internal sealed record ImportDiffFailure(Exception Error, ByteString? Key, long InputLine);
