namespace Regatta.Cli.Dev;

/// <summary>
/// The state of one dev site's simulated link to all other sites. Reads are thread-safe, but changes must not be made concurrently.
/// </summary>
internal sealed class Uplink : IDisposable
{
    private volatile CancellationTokenSource _cut = new();
    private long _delayTicks;

    /// <summary>The latency added to all traffic between this site and other sites, in each direction.</summary>
    public TimeSpan Delay
    {
        get => new(Volatile.Read(ref _delayTicks));
        set => Volatile.Write(ref _delayTicks, value.Ticks);
    }

    /// <summary>Cancelled when the link is cut. A healed link has a new token.</summary>
    public CancellationToken Cut => _cut.Token;

    public Task CutAsync() => _cut.CancelAsync();

    public void Heal()
    {
        Delay = TimeSpan.Zero;
        // Do not dispose the old token source, because a SiteRelay might still read its token. It holds no resources anyway.
        if (_cut.IsCancellationRequested)
            _cut = new CancellationTokenSource();
    }

    public void Dispose() => _cut.Dispose();
}
