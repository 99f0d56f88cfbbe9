using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Reads;

/// <summary>How to repeat a read that went to the wrong table.</summary>
/// <param name="TimeoutMessage">Says what the read was waiting for, if its deadline passes.</param>
internal sealed record ReadRetry(TimeSpan Delay, string TimeoutMessage)
{
    /// <exception cref="ServerException">The deadline has passed.</exception>
    public async Task WaitAsync(CallDeadline deadline, TimeProvider time)
    {
        await Task.Delay(Delay, time, deadline.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (deadline.Token.IsCancellationRequested)
            throw deadline.NotArrivedError(TimeoutMessage);
    }
}
