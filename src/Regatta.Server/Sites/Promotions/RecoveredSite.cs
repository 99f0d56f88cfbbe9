using Microsoft.Extensions.Logging;

namespace Regatta.Server.Sites.Promotions;

/// <summary>
/// Finishes the recovery of a leader site when its node starts after <c>regatta site recover</c>. It promotes the site by force, unless
/// another site was promoted in the meantime. If the node crashes before the new epoch is in the catalogue, the next startup tries again.
/// </summary>
internal sealed partial class RecoveredSite(
    SiteLeadership leadership, Promotion promotion, TimeProvider time, ILogger<RecoveredSite> logger)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    /// <summary>
    /// Promotes this site after <c>regatta site recover</c>, retrying on failure. Returns at once if there is no recovery to finish.
    /// Otherwise the task runs until cancelled, even after the promotion has succeeded.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => leadership.Role == SiteRole.Recovered
        ? WorkLoop.RunAsync(TakeOverAsync, [leadership.Changed], time, logger, cancellationToken)
        : Task.CompletedTask;

    private async Task<TimeSpan> TakeOverAsync(CancellationToken cancellationToken)
    {
        if (leadership.Current is not { Role: SiteRole.Recovered, Doubt: null })
            return Timeout.InfiniteTimeSpan;
        try
        {
            await promotion.TakeOverAsync(cancellationToken);
        }
        catch (ServerException e) when (!cancellationToken.IsCancellationRequested)
        {
            if (e.Message != leadership.Current.TakeoverObstacle)
                LogRefused(e.Message);
            leadership.Report(new SiteEvent.FailTakeover(e.Message));
        }

        return RetryDelay;
    }

    [LoggerMessage(LogLevel.Error, "Recovered site cannot become the leader site yet: {Reason}")]
    private partial void LogRefused(string reason);
}
