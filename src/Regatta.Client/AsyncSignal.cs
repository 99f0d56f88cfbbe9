using System.Threading.Channels;

namespace Regatta.Client;

/// <summary>Wakes one waiter, like an <see cref="AutoResetEvent"/>. Signals that nobody waits for count as one. Thread-safe.</summary>
internal sealed class AsyncSignal
{
    private readonly Channel<bool> _signals =
        Channel.CreateBounded<bool>(new BoundedChannelOptions(1) { FullMode = BoundedChannelFullMode.DropWrite });

    public void Set() => _signals.Writer.TryWrite(true);

    public async Task WaitAsync(CancellationToken token) => await _signals.Reader.ReadAsync(token).ConfigureAwait(false);

    /// <summary>Waits for a signal, or until the timeout has passed.</summary>
    public async Task WaitAsync(TimeSpan timeout, TimeProvider time, CancellationToken token)
    {
        await using ITimer timer = time.CreateTimer(_ => Set(), state: null, timeout, Timeout.InfiniteTimeSpan);
        await WaitAsync(token).ConfigureAwait(false);
    }
}
