namespace Regatta.Api.Transport;

/// <summary>
/// Limits the unfinished TLS handshakes of a port, because a stranger can make each take hundreds of kilobytes. Further ones wait, and
/// displace only slow ones, so that a burst of honest clients gets through. Thread-safe.
/// </summary>
internal sealed class TlsHandshakeLimiter(int maxHandshakes, TimeProvider time)
{
    /// <summary>How long a handshake may take while others wait.</summary>
    public static readonly TimeSpan TimeoutUnderContention = TimeSpan.FromSeconds(1);

    private int _waitingCount;

    private SemaphoreSlim Slots { get; } = new(maxHandshakes);

    /// <param name="handshake">Completes when the handshake has succeeded or failed.</param>
    /// <param name="abort">Makes the handshake fail. Can be called more than once.</param>
    public async Task EnterAsync(Task handshake, Action abort, CancellationToken cancellationToken)
    {
        Interlocked.Increment(ref _waitingCount);
        try
        {
            await Slots.WaitAsync(cancellationToken);
        }
        finally
        {
            Interlocked.Decrement(ref _waitingCount);
        }

        _ = HoldSlotUntilDoneAsync(handshake, abort);
    }

    private async Task HoldSlotUntilDoneAsync(Task handshake, Action abort)
    {
        while (!handshake.IsCompleted)
        {
            await handshake.WaitAsync(TimeoutUnderContention, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (!handshake.IsCompleted && Slots.CurrentCount == 0 && Volatile.Read(ref _waitingCount) > 0)
                abort();
        }

        Slots.Release();
    }
}
