namespace Regatta.Server.Promotions;

/// <summary>
/// Times the wait after which a recovery goes on without a site that has not answered. A pause of this process does not count, because the
/// answer could not be read then. Thread-safe.
/// </summary>
internal sealed class SilenceTimer(TimeProvider time)
{
    // A pause of any length uses up one step.
    private static readonly TimeSpan Step = TimeSpan.FromMilliseconds(250);
    private static readonly TimeSpan MinPause = TimeSpan.FromSeconds(2);

    private long _lastStepAt = time.GetTimestamp();
    private volatile bool _wasPaused;

    /// <summary>Whether the process was paused for long enough to make a working connection time out.</summary>
    public bool WasPaused => time.GetElapsedTime(Volatile.Read(ref _lastStepAt)) > MinPause || _wasPaused;

    public async Task WaitAsync(TimeSpan timeout, CancellationToken cancellationToken)
    {
        for (TimeSpan left = timeout; left > TimeSpan.Zero; left -= Step)
        {
            await Task.Delay(left < Step ? left : Step, time, cancellationToken);
            _wasPaused = WasPaused;
            Volatile.Write(ref _lastStepAt, time.GetTimestamp());
        }
    }
}
