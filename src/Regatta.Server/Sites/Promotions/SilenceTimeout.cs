namespace Regatta.Server.Sites.Promotions;

/// <summary>
/// The wait after which a recovery goes on without a site that has not answered. A pause of this process does not count, because the answer
/// could not be read then.
/// </summary>
internal static class SilenceTimeout
{
    // A pause of any length uses up one step.
    private static readonly TimeSpan Step = TimeSpan.FromMilliseconds(250);

    public static async Task WaitAsync(TimeSpan timeout, TimeProvider time, CancellationToken cancellationToken)
    {
        for (TimeSpan left = timeout; left > TimeSpan.Zero; left -= Step)
            await Task.Delay(left < Step ? left : Step, time, cancellationToken);
    }
}
