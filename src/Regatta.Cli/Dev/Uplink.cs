namespace Regatta.Cli.Dev;

/// <summary>The state of one dev site's link to all other sites. Any thread may read it; one at a time may change it.</summary>
internal sealed class Uplink : IDisposable
{
    private volatile CancellationTokenSource _cut = new();
    private long _delayTicks;

    /// <summary>Added to everything that the site sends to or receives from another site.</summary>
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
        // The old source is not disposed: a relay may be reading its token, and it holds no resources.
        if (_cut.IsCancellationRequested)
            _cut = new CancellationTokenSource();
    }

    public void Dispose() => _cut.Dispose();
}
