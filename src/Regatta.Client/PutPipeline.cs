using Google.Protobuf;
using Grpc.Core;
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

    private const int KeptFailures = 100;

    private static readonly TimeSpan RetryInterval = TimeSpan.FromMilliseconds(200);

    private readonly ByteString _table = ByteString.CopyFromUtf8(table);
    private readonly PutWindow _window = new(window, MaxBytesInFlight);
    private readonly Lock _lock = new();
    private readonly Dictionary<ByteString, Task> _inFlight = [];
    private readonly List<PutFailure> _failures = [];
    private readonly HashSet<ByteString> _unsettled = [];
    private long _written;
    private long _failed;
    private volatile bool _stop;

    /// <summary>
    /// How long to retry a put if the site stops answering, for example during an election. By default, puts are not retried.
    /// </summary>
    /// <remarks>
    /// If a put gets no reply, retrying can apply it twice. The pipeline also fails any later record with the same key, because the
    /// unanswered put could still be applied and overwrite it.
    /// </remarks>
    public TimeSpan RetryFor { get; init; }

    /// <summary>
    /// The keys whose puts got no reply. Those puts might still be applied. Read this property only after the run has ended.
    /// </summary>
    public IReadOnlyCollection<ByteString> Unsettled => _unsettled;

    /// <summary>Number of acknowledged puts. Any thread may read it during the run.</summary>
    public long Written => Interlocked.Read(ref _written);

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
            await foreach (PutRecord record in records.WithCancellation(token))
            {
                await PredecessorOf(record.Key);
                await _window.EnterAsync(SizeOf(record), token);
                if (_stop)
                {
                    _window.Leave(SizeOf(record));
                    break;
                }
                Start(record, skipRefused, token);
            }
        }
        catch (OperationCanceledException) when (token.IsCancellationRequested)
        {
            // Cancelled by the caller: return the result so far.
        }
        finally
        {
            await _window.DrainAsync();
        }
        return new PutPipelineResult(Written, _failed, [.. _failures.OrderBy(failure => failure.Position)], token.IsCancellationRequested);
    }

    private static long SizeOf(PutRecord record) => record.Key.Length + record.Value.Length;

    private Task PredecessorOf(ByteString key)
    {
        lock (_lock)
            return _inFlight.GetValueOrDefault(key, Task.CompletedTask);
    }

    private void Start(PutRecord record, bool skipRefused, CancellationToken token)
    {
        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (_lock)
            _inFlight.Add(record.Key, done.Task);
        // There is no need to await this task: RunAsync waits for all puts in flight before it returns, and PutAsync never throws.
        _ = PutAsync(record, skipRefused, done, token);
    }

    private async Task PutAsync(PutRecord record, bool skipRefused, TaskCompletionSource done, CancellationToken token)
    {
        try
        {
            await SendAsync(new PutRequest { Table = _table, Key = record.Key, Value = record.Value }, token);
            Interlocked.Increment(ref _written);
        }
        catch (Exception e)
        {
            Fail(record, e, skipRefused && e is RegattaException { Kind: FailureKind.Refused });
        }
        finally
        {
            lock (_lock)
                _inFlight.Remove(record.Key);
            done.SetResult();
            _window.Leave(SizeOf(record));
        }
    }

    /// <summary>Sends one put, and retries transient failures for up to <c>RetryFor</c>.</summary>
    /// <param name="token">Stops the retries, but does not cancel a call in flight.</param>
    private async Task SendAsync(PutRequest request, CancellationToken token)
    {
        ThrowIfUnsettled(request.Key);
        long began = client.Clock.GetTimestamp();
        RegattaException? lost = null;
        while (true)
        {
            try
            {
                await client.Kv.PutAsync(request, CancellationToken.None);
                return;
            }
            catch (RegattaException e)
            {
                if (e.Kind == FailureKind.OutcomeUnknown)
                {
                    lost = e;
                    lock (_lock)
                        _unsettled.Add(request.Key);
                }

                // Do not retry an unreachable site if no put has ever reached it, because the address is probably wrong.
                bool isTransient = e.Kind is not (FailureKind.Refused or FailureKind.Applied)
                    && (Written > 0 || lost is not null || e.Kind != FailureKind.Unreachable);
                if (!isTransient || _stop || token.IsCancellationRequested || client.Clock.GetElapsedTime(began) >= RetryFor)
                    throw lost ?? e;
            }

            await Task.Delay(RetryInterval, client.Clock, CancellationToken.None);
        }
    }

    private void ThrowIfUnsettled(ByteString key)
    {
        lock (_lock)
        {
            if (_unsettled.Contains(key))
            {
                throw new RegattaException(
                    FailureKind.OutcomeUnknown, StatusCode.Aborted,
                    "an earlier put of this key got no reply; it may still be applied, and would then overwrite this one",
                    "wait until the site is healthy again");
            }
        }
    }

    private void Fail(PutRecord record, Exception error, bool goOn)
    {
        if (!goOn)
            _stop = true;
        lock (_lock)
        {
            // Store only the first KeptFailures failures, plus any that stop the run. The list stays bounded, because no new put starts
            // after such a failure.
            if (_failed++ < KeptFailures || !goOn)
                _failures.Add(new PutFailure(record.Position, error));
        }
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
