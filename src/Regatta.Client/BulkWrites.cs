using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>Retries the calls of one bulk load, and chooses the size of its batches. Thread-safe. See docs/design/decisions/0088.</summary>
/// <param name="retryFor">How long to retry a call.</param>
internal sealed class BulkWrites(TimeProvider clock, TimeSpan retryFor)
{
    // Approximates the encoding, and limits a batch of tiny records to a few hundred.
    private const int RecordOverheadBytes = 32;
    private const int MinBatchBytes = 256;

    private static readonly TimeSpan RetryInterval = TimeSpan.FromMilliseconds(200);
    private static readonly TimeSpan TargetLatency = TimeSpan.FromSeconds(1);

    private volatile int _batchBytes = 1 << 10;
    private volatile int _maxBatchBytes = 24 << 10;
    private volatile bool _hasSucceeded;
    private long _lastSuccess = clock.GetTimestamp();

    /// <summary>
    /// A batch is full at this size. It starts small, and grows while replies are quick, so that a slow link causes no timeouts.
    /// </summary>
    public int BatchBytes => Math.Min(_batchBytes, _maxBatchBytes);

    public static int SizeOf(int keyBytes, int valueBytes) => RecordOverheadBytes + keyBytes + valueBytes;

    /// <summary>Whether the node refused a call for a reason that waiting does not help with, and that one record can cause.</summary>
    public bool IsRejection(Exception error) =>
        error is RegattaException { Kind: FailureKind.Refused, Status: not StatusCode.Unauthenticated } refusal
        && refusal.Reason is not (ErrorReasons.TableNotFound or ErrorReasons.TableStaged)
        && (!IsThrottled(refusal) || retryFor == TimeSpan.Zero);

    /// <summary>Sends a batch once, and adapts <see cref="BatchBytes"/> to the outcome.</summary>
    public async Task MeasureAsync(int records, int bytes, Func<Task> send)
    {
        long began = clock.GetTimestamp();
        try
        {
            await send();
        }
        catch (RegattaException e) when (records > 1 && e.Reason is ErrorReasons.TooManyOperations or ErrorReasons.RequestTooLarge)
        {
            _maxBatchBytes = Math.Min(_maxBatchBytes, bytes / 2);
            throw;
        }
        double factor = Math.Clamp(TargetLatency / clock.GetElapsedTime(began), 0.5, 2);
        int next = Math.Max(MinBatchBytes, (int)(Math.Min(bytes, _maxBatchBytes) * factor));
        _batchBytes = factor < 1 ? Math.Min(_batchBytes, next) : Math.Max(_batchBytes, next);
    }

    /// <summary>Runs a call, and retries it while the site does not answer or throttles the caller.</summary>
    /// <param name="mayRetry">Sees each failure, and can forbid the retry.</param>
    /// <exception cref="RegattaException">The last failure, or an earlier one whose outcome is unknown.</exception>
    public async Task RetryAsync(Func<Task> call, Func<RegattaException, bool> mayRetry)
    {
        long began = clock.GetTimestamp();
        RegattaException? lost = null;
        while (true)
        {
            try
            {
                await call();
                Volatile.Write(ref _lastSuccess, clock.GetTimestamp());
                _hasSucceeded = true;
                return;
            }
            catch (RegattaException e)
            {
                lost = e.Kind == FailureKind.OutcomeUnknown ? e : lost;
                // Concurrent calls compete for a rate limit, so one of them can wait for long while the load advances.
                if (IsThrottled(e))
                    began = Math.Max(began, Volatile.Read(ref _lastSuccess));
                bool isTransient = e.Kind switch
                {
                    FailureKind.Refused => IsThrottled(e),
                    FailureKind.Applied => false,
                    // If no call has ever reached the site, the address is probably wrong.
                    FailureKind.Unreachable => _hasSucceeded || lost is not null,
                    _ => true,
                };
                if (!mayRetry(e) || !isTransient || clock.GetElapsedTime(began) >= retryFor)
                    throw lost ?? e;
            }

            await Task.Delay(RetryInterval, clock, CancellationToken.None);
        }
    }

    private static bool IsThrottled(RegattaException e) => e.Reason == "OVERLOADED";
}
