using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>
/// Writes many records to a table with concurrent puts, and limits the number and total size of the puts in flight. Records with the same
/// key are written one after another, in order. An instance can be run only once.
/// </summary>
/// <param name="client">Sends the puts; the pipeline does not dispose it.</param>
/// <param name="table">The table's name.</param>
/// <param name="window">Maximum number of puts in flight, at least 1.</param>
public sealed class PutPipeline(RegattaClient client, string table, int window)
{
    /// <summary>
    /// The maximum bytes of keys and values in flight. Kept small because a node queues only 64 MiB for all its clients
    /// (log.max-pending-bytes), and because each put must arrive within its timeout even on a slow link.
    /// </summary>
    public const long MaxBytesInFlight = 4 << 20;

    private const int MaxStoredFailures = 100;

    private readonly ByteString _table = ByteString.CopyFromUtf8(table);
    private readonly InFlightLimiter _inFlightLimiter = new(window, MaxBytesInFlight);
    private readonly Lock _lock = new();
    private readonly Dictionary<ByteString, PutBatch> _pendingBatchByKey = [];
    private readonly List<PutFailure> _failures = [];
    private readonly HashSet<ByteString> _unknownOutcomeKeys = [];
    private Task? _firstRead;
    private long _latestRevision;
    private long _writtenCount;
    private long _failedCount;
    private PutBatch _currentBatch = new();

    // The lowest position whose failure ends the run.
    private long _firstFatalRecordPosition = long.MaxValue;
    private volatile bool _isStopped;

    /// <summary>
    /// How long to retry a put if the site stops answering, for example during an election, or limits the write rate. By default,
    /// puts are not retried.
    /// </summary>
    /// <remarks>
    /// A put that gets no reply is sent again only if the table's history shows that it was not applied, which needs the right to read its
    /// key. The pipeline then fails any later record with the same key, because the unanswered put could still be applied and overwrite it.
    /// </remarks>
    public TimeSpan RetryFor { get; init; }

    /// <summary>
    /// The keys whose puts got no reply. Those puts might still be applied. Read this property only after the run has ended.
    /// </summary>
    public IReadOnlyCollection<ByteString> Unsettled => _unknownOutcomeKeys;

    /// <summary>Number of acknowledged puts. Any thread may read it during the run.</summary>
    public long Written => Interlocked.Read(ref _writtenCount);

    /// <summary>Whether consecutive records share a transaction. The window then counts transactions.</summary>
    internal bool UsesBatches { get; init; }

    private BulkWritePolicy Policy => field ??= new BulkWritePolicy(client.Clock, RetryFor);

    /// <summary>
    /// Writes the records, and stops early if a put fails or <paramref name="token"/> is cancelled. Always waits for the puts in flight to
    /// finish or time out, so every record before the first reported failure is known to be written.
    /// </summary>
    /// <param name="records">The records to write, in ascending order of position.</param>
    /// <param name="skipRefused">Whether to skip records that the node refuses. Other failures always end the run.</param>
    /// <param name="token">Ends the run early; the result says how many records were written.</param>
    public async Task<PutPipelineResult> RunAsync(IAsyncEnumerable<PutRecord> records, bool skipRefused, CancellationToken token)
    {
        try
        {
            await ConsumeRecordsAsync(records, skipRefused, token).ConfigureAwait(false);
        }
        catch (OperationCanceledException) when (token.IsCancellationRequested)
        {
            // Cancelled by the caller: return the result so far.
        }
        finally
        {
            await _inFlightLimiter.DrainAsync().ConfigureAwait(false);
        }
        return new PutPipelineResult(
            Written, _failedCount, [.. _failures.OrderBy(failure => failure.Position)], token.IsCancellationRequested);
    }

    private static int SizeOf(PutRecord record) => BulkWritePolicy.SizeOf(record.Key.Length, record.Value.Length);

    private async Task ConsumeRecordsAsync(IAsyncEnumerable<PutRecord> records, bool skipRefused, CancellationToken token)
    {
        await using IAsyncEnumerator<PutRecord> source = records.GetAsyncEnumerator(token);
        while (!_isStopped && !token.IsCancellationRequested)
        {
            ValueTask<bool> next = source.MoveNextAsync();
            // Do not hold records back while the source is waiting for input.
            if (!next.IsCompletedSuccessfully)
                await StartBatchWriteAsync(skipRefused, token).ConfigureAwait(false);
            if (!await next.ConfigureAwait(false))
                break;
            // A key is in at most one pending batch, and at most once. That keeps its records in order, each with its own revision.
            while (AddOrGetConflictingBatch(source.Current) is { } predecessor)
            {
                await StartBatchWriteAsync(skipRefused, token).ConfigureAwait(false);
                await predecessor.Done.Task.ConfigureAwait(false);
            }
            if (!UsesBatches || _currentBatch.Bytes >= Policy.TargetBatchBytes)
                await StartBatchWriteAsync(skipRefused, token).ConfigureAwait(false);
        }
        await StartBatchWriteAsync(skipRefused, token).ConfigureAwait(false);
    }

    /// <summary>Adds a record to the open batch, or returns the pending batch that has its key.</summary>
    private PutBatch? AddOrGetConflictingBatch(PutRecord record)
    {
        lock (_lock)
        {
            if (!_pendingBatchByKey.TryAdd(record.Key, _currentBatch))
                return _pendingBatchByKey[record.Key];
        }
        _currentBatch.Records.Add(record);
        _currentBatch.Bytes += SizeOf(record);
        return null;
    }

    /// <summary>Starts to write the open batch when the window has room. Never throws, because the source may be in a read.</summary>
    private async Task StartBatchWriteAsync(bool skipRefused, CancellationToken token)
    {
        if (_currentBatch.Records.Count == 0)
            return;
        (PutBatch batch, _currentBatch) = (_currentBatch, new PutBatch());
        await _inFlightLimiter.AcquireAsync(batch.Bytes, CancellationToken.None).ConfigureAwait(false);
        // There is no need to await this task: RunAsync drains the window before it returns, and the task never throws.
        _ = WriteInWindowAsync(batch, skipRefused, token);
    }

    private async Task WriteInWindowAsync(PutBatch batch, bool skipRefused, CancellationToken token)
    {
        if (!_isStopped)
            await WriteOrBisectAsync(batch.Records, skipRefused, token).ConfigureAwait(false);
        lock (_lock)
        {
            foreach (PutRecord record in batch.Records)
                _pendingBatchByKey.Remove(record.Key);
        }
        batch.Done.SetResult();
        _inFlightLimiter.Release(batch.Bytes);
    }

    /// <summary>Writes records in one call. If the node rejects it, bisects them, so that each record gets its own error.</summary>
    private async Task WriteOrBisectAsync(List<PutRecord> records, bool skipRefused, CancellationToken token)
    {
        // Records before a failure must still be written, because the caller resumes at the failure.
        if (token.IsCancellationRequested || records[0].Position > Volatile.Read(ref _firstFatalRecordPosition))
            return;
        bool hasUnknownOutcome;
        lock (_lock)
            hasUnknownOutcome = _unknownOutcomeKeys.Count > 0 && records.Exists(record => _unknownOutcomeKeys.Contains(record.Key));
        Exception? error;
        if (hasUnknownOutcome)
            error = UnknownOutcomeError();
        else
            error = await TrySendAsync(records, token).ConfigureAwait(false);

        if (error is null)
        {
            Interlocked.Add(ref _writtenCount, records.Count);
        }
        else if (records.Count > 1 && (hasUnknownOutcome || Policy.IsPermanentRejection(error)))
        {
            await WriteOrBisectAsync(records[..(records.Count / 2)], skipRefused, token).ConfigureAwait(false);
            await WriteOrBisectAsync(records[(records.Count / 2)..], skipRefused, token).ConfigureAwait(false);
        }
        else
        {
            foreach (PutRecord record in records)
                RecordFailure(record, error, skipRefused && Policy.IsPermanentRejection(error));
        }
    }

    /// <summary>Sends one call, and retries transient failures for up to <c>RetryFor</c>. Returns the error, if any.</summary>
    /// <param name="token">Stops the retries, but does not cancel a call in flight.</param>
    private async Task<Exception?> TrySendAsync(List<PutRecord> records, CancellationToken token)
    {
        long sentAfter = 0;
        int unansweredCount = 0;
        try
        {
            sentAfter = await GetLatestRevisionAsync(records[0].Key).ConfigureAwait(false);
            await Policy.RetryAsync(SendUnlessAppliedAsync, CanRetry).ConfigureAwait(false);
            return null;
        }
        catch (Exception e)
        {
            return e;
        }

        async Task SendUnlessAppliedAsync()
        {
            if (unansweredCount > 0 && await new UnansweredPuts(client, _table, records).WereAppliedAsync(sentAfter).ConfigureAwait(false))
            {
                // Of several attempts, another one can still arrive.
                lock (_lock)
                    _unknownOutcomeKeys.ExceptWith(unansweredCount == 1 ? records.Select(static record => record.Key) : []);
                return;
            }

            await Policy.SendAndAdaptBatchSizeAsync(records.Count, records.Sum(SizeOf), () => SendAsync(records)).ConfigureAwait(false);
        }

        bool CanRetry(RegattaException e)
        {
            if (e.Kind == FailureKind.OutcomeUnknown)
            {
                unansweredCount++;
                lock (_lock)
                    _unknownOutcomeKeys.UnionWith(records.Select(static record => record.Key));
            }
            return !_isStopped && !token.IsCancellationRequested;
        }
    }

    /// <summary>Returns a revision that the table has reached, or 0. Only a retry needs it.</summary>
    private async Task<long> GetLatestRevisionAsync(ByteString key)
    {
        if (RetryFor == TimeSpan.Zero)
            return 0;
        Task firstRead;
        lock (_lock)
            firstRead = _firstRead ??= TryReadRevisionAsync(key);
        await firstRead.ConfigureAwait(false);
        return Volatile.Read(ref _latestRevision);
    }

    private async Task TryReadRevisionAsync(ByteString key)
    {
        try
        {
            RangeRequest read = new() { Table = _table, Key = key, KeysOnly = true };
            RecordRevision((await client.Kv.RangeAsync(read, CancellationToken.None).ConfigureAwait(false)).Header);
        }
        catch (RegattaException)
        {
            // The caller need not have the right to read. The first put reports any other cause.
        }
    }

    private async Task SendAsync(List<PutRecord> records) => RecordRevision(await WriteAsync(records).ConfigureAwait(false));

    private void RecordRevision(ResponseHeader? header)
    {
        lock (_lock)
            _latestRevision = Math.Max(_latestRevision, (long)(header?.Revision ?? 0));
    }

    private async Task<ResponseHeader?> WriteAsync(List<PutRecord> records)
    {
        // Only a transaction has a dry run.
        if (records is [var record] && !client.Options.IsDryRun)
        {
            PutRequest request = new() { Table = _table, Key = record.Key, Value = record.Value };
            return (await client.Kv.PutAsync(request, CancellationToken.None).ConfigureAwait(false)).Header;
        }

        IEnumerable<RequestOp> puts =
            records.Select(static put => new RequestOp { RequestPut = new() { Key = put.Key, Value = put.Value } });
        TxnRequest batch = new() { Table = _table, Success = { puts } };
        return (await client.Kv.TxnAsync(batch, CancellationToken.None).ConfigureAwait(false)).Header;
    }

    private static RegattaException UnknownOutcomeError() => new(
        FailureKind.OutcomeUnknown, StatusCode.Aborted,
        "an earlier put of this key got no reply; it may still be applied, and would then overwrite this one",
        "wait until the site is healthy again");

    private void RecordFailure(PutRecord record, Exception error, bool canContinue)
    {
        lock (_lock)
        {
            if (!canContinue)
                (_isStopped, _firstFatalRecordPosition) = (true, Math.Min(_firstFatalRecordPosition, record.Position));
            // Store only the first MaxStoredFailures failures, plus any that stop the run. The list stays bounded, because no new put
            // starts after such a failure.
            if (_failedCount++ < MaxStoredFailures || !canContinue)
                _failures.Add(new PutFailure(record.Position, error));
        }
    }

    private sealed class PutBatch
    {
        public List<PutRecord> Records { get; } = [];

        public int Bytes { get; set; }

        public TaskCompletionSource Done { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}

/// <summary>A key and value for a <c>PutPipeline</c> to write.</summary>
/// <param name="Position">Position of the record in its source, such as a line number.</param>
/// <param name="Key">The key.</param>
/// <param name="Value">The value.</param>
public readonly record struct PutRecord(long Position, ByteString Key, ByteString Value);

/// <summary>A record whose put failed in a <c>PutPipeline</c>, and the error.</summary>
/// <param name="Position">The <c>PutRecord.Position</c> of the record, which was not written or whose outcome is unknown.</param>
/// <param name="Error">Normally a <see cref="RegattaException"/>; any other type is an unexpected error.</param>
public sealed record PutFailure(long Position, Exception Error);

/// <summary>The outcome of a <c>PutPipeline</c> run: how many records were written, and which failed.</summary>
/// <param name="Written">Number of records that were acknowledged.</param>
/// <param name="Failed">Number of records whose put failed.</param>
/// <param name="Failures">
/// The failures, sorted by position. Includes every failure that ended the run, but at most 100 for records that were refused and skipped.
/// </param>
/// <param name="Cancelled">The caller cancelled the run before all records were written.</param>
public sealed record PutPipelineResult(long Written, long Failed, IReadOnlyList<PutFailure> Failures, bool Cancelled);
