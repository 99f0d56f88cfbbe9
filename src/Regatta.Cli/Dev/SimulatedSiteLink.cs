namespace Regatta.Cli.Dev;

/// <summary>
/// The state of one dev site's simulated link to all other sites. Reads are thread-safe, but changes must not be made concurrently.
/// </summary>
internal sealed class SimulatedSiteLink : IDisposable
{
    private volatile CancellationTokenSource _disconnected = new();
    private long _delayTicks;

    /// <summary>The latency added to all traffic between this site and other sites, in each direction.</summary>
    public TimeSpan InjectedLatency
    {
        get => new(Volatile.Read(ref _delayTicks));
        set => Volatile.Write(ref _delayTicks, value.Ticks);
    }

    /// <summary>Cancelled when the link is cut. A healed link has a new token.</summary>
    public CancellationToken Disconnected => _disconnected.Token;

    public Task DisconnectAsync() => _disconnected.CancelAsync();

    public void Heal()
    {
        InjectedLatency = TimeSpan.Zero;
        // Do not dispose the old token source, because a FaultInjectingProxy might still read its token. It holds no resources anyway.
        if (_disconnected.IsCancellationRequested)
            _disconnected = new CancellationTokenSource();
    }

    public void Dispose() => _disconnected.Dispose();
}
