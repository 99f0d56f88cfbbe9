namespace Regatta.Tables.Snapshots;

/// <summary>
/// A token bucket that limits bytes per second. A request takes its tokens at once, even if that overdraws the bucket, and then waits until
/// the shortfall is refilled. Requests are therefore served in order. Thread-safe.
/// </summary>
/// <param name="bytesPerSecond">The rate limit, or 0 for no limit.</param>
/// <param name="maxRequestBytes">
/// The size of the largest request. The bucket holds this many bytes or one second's worth, whichever is more.
/// </param>
internal sealed class ByteRateLimiter(long bytesPerSecond, int maxRequestBytes, TimeProvider time)
{
    private readonly Lock _gate = new();
    private readonly double _burstBytes = Math.Max(bytesPerSecond, maxRequestBytes);
    private double _tokens = Math.Max(bytesPerSecond, maxRequestBytes);
    private long _refilledAt = time.GetTimestamp();

    public async ValueTask AcquireAsync(int bytes, CancellationToken cancellationToken)
    {
        if (bytesPerSecond == 0)
            return;
        TimeSpan delay = Reserve(bytes);
        if (delay <= TimeSpan.Zero)
            return;
        try
        {
            await Task.Delay(delay, time, cancellationToken).ConfigureAwait(false);
        }
        catch (OperationCanceledException)
        {
            lock (_gate)
                _tokens += bytes;
            throw;
        }
    }

    private TimeSpan Reserve(int bytes)
    {
        lock (_gate)
        {
            long now = time.GetTimestamp();
            _tokens = Math.Min(_burstBytes, _tokens + (time.GetElapsedTime(_refilledAt, now).TotalSeconds * bytesPerSecond));
            _refilledAt = now;
            _tokens -= bytes;
            // Round the wait up, so that the token balance is no longer negative afterwards.
            return _tokens >= 0 ? TimeSpan.Zero : TimeSpan.FromMilliseconds(Math.Ceiling(-_tokens * 1000 / bytesPerSecond));
        }
    }
}
