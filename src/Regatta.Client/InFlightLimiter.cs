using Regatta.Security.Connections;

namespace Regatta.Client;

/// <summary>
/// Limits the number and bytes of the puts that a <c>PutPipeline</c> has in flight. A put above the byte limit is sent alone. Only one
/// caller at a time may call <c>AcquireAsync</c>; any thread may call <c>Release</c>.
/// </summary>
/// <param name="maxPuts">Maximum number of puts, at least 1.</param>
/// <param name="maxBytes">Maximum bytes of keys and values.</param>
internal sealed class InFlightLimiter(int maxPuts, long maxBytes)
{
    private readonly ByteBudget _puts = new(maxPuts);
    private readonly ByteBudget _bytes = new(maxBytes);

    /// <summary>Waits until there is room for a put of the given size, and then counts that put as in flight.</summary>
    public async Task AcquireAsync(long size, CancellationToken token)
    {
        // If puts complete quickly, there is always room, and no wait below would notice the cancellation.
        token.ThrowIfCancellationRequested();
        await _puts.ReserveAsync(1, token).ConfigureAwait(false);
        try
        {
            await _bytes.ReserveAsync(size, token).ConfigureAwait(false);
        }
        catch (OperationCanceledException)
        {
            _puts.Release(1);
            throw;
        }
    }

    public void Release(long size)
    {
        _bytes.Release(size);
        _puts.Release(1);
    }

    /// <summary>Completes when nothing is in flight.</summary>
    public async Task DrainAsync()
    {
        await _puts.ReserveAsync(maxPuts, CancellationToken.None).ConfigureAwait(false);
        _puts.Release(maxPuts);
    }
}
