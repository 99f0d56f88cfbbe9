using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Retries the calls of one bulk load, and chooses the size of its batches. Thread-safe. See docs/design/interfaces.md#import.
/// </summary>
/// <param name="retryTimeout">How long to retry a call.</param>
internal sealed class BulkWritePolicy(TimeProvider clock, TimeSpan retryTimeout)
{
    // Approximates the encoding, and limits a batch of tiny records to a few hundred.
    private const int RecordOverheadBytes = 32;
    private const int MinBatchBytes = 256;

    private static readonly TimeSpan RetryInterval = TimeSpan.FromMilliseconds(200);
    private static readonly TimeSpan TargetLatency = TimeSpan.FromSeconds(1);

    private volatile int _targetBatchBytes = 1 << 10;
    private volatile int _maxBatchBytes = 24 << 10;
    private volatile bool _hasAnyCallSucceeded;
    private long _lastSuccessAt = clock.GetTimestamp();

    /// <summary>
    /// A batch is full at this size. It starts small, and grows while replies are quick, so that a slow link causes no timeouts.
    /// </summary>
    public int TargetBatchBytes => Math.Min(_targetBatchBytes, _maxBatchBytes);

    public static int SizeOf(int keyBytes, int valueBytes) => RecordOverheadBytes + keyBytes + valueBytes;

    /// <summary>Whether the node refused a call for a reason that waiting does not help with, and that one record can cause.</summary>
    public bool IsPermanentRejection(Exception error) =>
        error is RegattaException { Kind: FailureKind.Refused, Status: not StatusCode.Unauthenticated } failure
        && failure.Reason is not (ErrorReasons.TableNotFound or ErrorReasons.TableStaged)
        && (!IsThrottled(failure) || retryTimeout == TimeSpan.Zero);

    /// <summary>Sends a batch once, and adapts <see cref="TargetBatchBytes"/> to the outcome.</summary>
    public async Task SendAndAdaptBatchSizeAsync(int recordCount, int bytes, Func<Task> send)
    {
        long startedAt = clock.GetTimestamp();
        try
        {
            await send().ConfigureAwait(false);
        }
        catch (RegattaException e) when (recordCount > 1 && e.Reason is ErrorReasons.TooManyOperations or ErrorReasons.RequestTooLarge)
        {
            _maxBatchBytes = Math.Min(_maxBatchBytes, bytes / 2);
            throw;
        }
        double factor = Math.Clamp(TargetLatency / clock.GetElapsedTime(startedAt), 0.5, 2);
        int nextBatchBytes = Math.Max(MinBatchBytes, (int)(Math.Min(bytes, _maxBatchBytes) * factor));
        _targetBatchBytes = factor < 1 ? Math.Min(_targetBatchBytes, nextBatchBytes) : Math.Max(_targetBatchBytes, nextBatchBytes);
    }

    /// <summary>Runs a call, and retries it while the site does not answer or throttles the caller.</summary>
    /// <param name="canRetry">Sees each failure, and can forbid the retry.</param>
    /// <exception cref="RegattaException">The last failure, or an earlier one whose outcome is unknown.</exception>
    public async Task RetryAsync(Func<Task> call, Func<RegattaException, bool> canRetry)
    {
        long startedAt = clock.GetTimestamp();
        RegattaException? unknownOutcome = null;
        while (true)
        {
            try
            {
                await call().ConfigureAwait(false);
                Volatile.Write(ref _lastSuccessAt, clock.GetTimestamp());
                _hasAnyCallSucceeded = true;
                return;
            }
            catch (RegattaException e)
            {
                unknownOutcome = e.Kind == FailureKind.OutcomeUnknown ? e : unknownOutcome;
                // Concurrent calls compete for a rate limit, so one of them can wait for long while the load advances.
                if (IsThrottled(e))
                    startedAt = Math.Max(startedAt, Volatile.Read(ref _lastSuccessAt));
                bool isTransient = e.Kind switch
                {
                    FailureKind.Refused => IsThrottled(e),
                    FailureKind.Applied => false,
                    // If no call has ever reached the site, the address is probably wrong.
                    FailureKind.Unreachable => _hasAnyCallSucceeded || unknownOutcome is not null,
                    _ => true,
                };
                if (!canRetry(e) || !isTransient || clock.GetElapsedTime(startedAt) >= retryTimeout)
                    throw unknownOutcome ?? e;
            }

            await Task.Delay(RetryInterval, clock, CancellationToken.None).ConfigureAwait(false);
        }
    }

    private static bool IsThrottled(RegattaException e) => e.Reason == "OVERLOADED";
}
