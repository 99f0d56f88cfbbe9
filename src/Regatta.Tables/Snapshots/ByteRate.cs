namespace Regatta.Tables.Snapshots;

/// <summary>
/// A token bucket that limits bytes per second. A request takes its tokens at once, even if that overdraws the bucket, and then waits until
/// the shortfall is refilled. Requests are therefore served in order. Thread-safe.
/// </summary>
/// <param name="bytesPerSecond">The rate limit, or 0 for no limit.</param>
/// <param name="largest">
/// The size of the largest request. The bucket holds this many bytes or one second's worth, whichever is more.
/// </param>
internal sealed class ByteRate(long bytesPerSecond, int largest, TimeProvider time)
{
    private readonly Lock _gate = new();
    private readonly double _burst = Math.Max(bytesPerSecond, largest);
    private double _free = Math.Max(bytesPerSecond, largest);
    private long _filledAt = time.GetTimestamp();

    public async ValueTask TakeAsync(int bytes, CancellationToken cancellationToken)
    {
        if (bytesPerSecond == 0)
            return;
        TimeSpan wait = Take(bytes);
        if (wait <= TimeSpan.Zero)
            return;
        try
        {
            await Task.Delay(wait, time, cancellationToken).ConfigureAwait(false);
        }
        catch (OperationCanceledException)
        {
            lock (_gate)
                _free += bytes;
            throw;
        }
    }

    private TimeSpan Take(int bytes)
    {
        lock (_gate)
        {
            long now = time.GetTimestamp();
            _free = Math.Min(_burst, _free + (time.GetElapsedTime(_filledAt, now).TotalSeconds * bytesPerSecond));
            _filledAt = now;
            _free -= bytes;
            // Round the wait up, so that the token balance is no longer negative afterwards.
            return _free >= 0 ? TimeSpan.Zero : TimeSpan.FromMilliseconds(Math.Ceiling(-_free * 1000 / bytesPerSecond));
        }
    }
}
