using Microsoft.Extensions.Logging;
using Regatta.Replication.Pull;
using Regatta.Server.Features.GoRegatta;
using Regatta.Tables;

namespace Regatta.Node.Startup;

/// <summary>Retries until the leader site answers. Go Regatta has no history id, so one is generated in that case.</summary>
internal sealed partial class HistoryIdFetcher(
    ILeaderSiteClient leader, StartupStatus progress, TimeProvider time, ILogger<HistoryIdFetcher> logger)
{
    // Two new sites that follow each other would wait forever. We cannot detect that cycle, because neither has opened its replication port
    // yet, so we give the operator a hint.
    private const string CycleHint =
        "if the upstream site is also waiting for its first start, "
            + "check that replication.leader-address does not point the two sites at each other (a cycle)";

    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(500);

    public async Task<Guid> FetchAsync(CancellationToken cancellationToken)
    {
        string lastReason = "";
        while (true)
        {
            try
            {
                LeaderSiteTables tables = await leader.ListTablesAsync(cancellationToken);
                return tables.HistoryId ?? CreateGoHistoryId();
            }
            catch (LeaderSiteException e)
            {
                string reason = e.Failure == LeaderSiteFailure.Unreachable ? $"{e.Message}; {CycleHint}" : e.Message;
                progress.Report($"the first start of a follower site needs the leader site: {reason}");
                if (lastReason != reason)
                    LogWaits(reason);
                lastReason = reason;
            }

            await Task.Delay(RetryDelay, time, cancellationToken);
        }
    }

    private Guid CreateGoHistoryId()
    {
        LogFollowsGo();
        return GoRegattaHistoryId.NewId();
    }

    [LoggerMessage(LogLevel.Warning, "First start of a follower site is waiting for the leader site: {Reason}")]
    private partial void LogWaits(string reason);

    [LoggerMessage(LogLevel.Information, "Leader site runs Go Regatta. This site follows no other kind until it is promoted")]
    private partial void LogFollowsGo();
}
