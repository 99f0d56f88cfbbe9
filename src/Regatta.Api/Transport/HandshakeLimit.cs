namespace Regatta.Api.Transport;

/// <summary>
/// Limits the unfinished TLS handshakes of a port, because a stranger can make each take hundreds of kilobytes. Further ones wait, and
/// displace only slow ones, so that a burst of honest clients gets through. Thread-safe.
/// </summary>
internal sealed class HandshakeLimit(int max, TimeProvider time)
{
    /// <summary>How long a handshake may take while others wait.</summary>
    public static readonly TimeSpan Grace = TimeSpan.FromSeconds(1);

    private int _waiting;

    private SemaphoreSlim Slots { get; } = new(max);

    /// <summary>Waits until a handshake may begin.</summary>
    /// <param name="ended">Completes when the handshake has succeeded or failed.</param>
    /// <param name="abort">Makes the handshake fail. Can be called more than once.</param>
    public async Task EnterAsync(Task ended, Action abort, CancellationToken cancellationToken)
    {
        Interlocked.Increment(ref _waiting);
        try
        {
            await Slots.WaitAsync(cancellationToken);
        }
        finally
        {
            Interlocked.Decrement(ref _waiting);
        }

        _ = HoldAsync(ended, abort);
    }

    private async Task HoldAsync(Task ended, Action abort)
    {
        while (!ended.IsCompleted)
        {
            await ended.WaitAsync(Grace, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (!ended.IsCompleted && Slots.CurrentCount == 0 && Volatile.Read(ref _waiting) > 0)
                abort();
        }

        Slots.Release();
    }
}
