using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Site;

namespace Regatta.Server.Health;

/// <summary>
/// Takes back the tables whose <see cref="PreferredLeader"/> this node is, after restarts or elections have left them with other nodes.
/// The node that takes the load decides, because it knows its own health best.
/// </summary>
internal sealed partial class LeaderBalancer(
    ServedTables served, IGroupHost groups, NodeReadiness readiness, UpstreamWatermarkProbe upstream, ChosenLeaders chosenLeaders,
    ServerOptions options, TimeProvider time, ILogger<LeaderBalancer> logger)
{
    // Writes to a table wait during its transfer, so a small imbalance is left alone.
    private const int MinMisplacedTables = 3;
    private const int MinMisplacedPercent = 10;

    private static readonly TimeSpan RequiredHealthyTime = TimeSpan.FromSeconds(30);

    // Short enough to notice a peer's restart.
    private static readonly TimeSpan HealthCheckInterval = TimeSpan.FromSeconds(1);

    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan TransferTimeout = TimeSpan.FromSeconds(5);

    // Some faults show only while the node leads, such as a thin link to the leader site. It then gives the tables up again.
    private readonly RetryGate _rounds = new(new Backoff(TimeSpan.FromMinutes(5), TimeSpan.FromHours(12), Random.Shared));

    /// <summary>Null unless this node is waiting to take tables.</summary>
    private long? _healthySince;

    // Each transfer leaves its table without a leader for a moment. A table that stays without one is another problem, a stall.
    private bool IsSiteHealthy => readiness.FindProblems().All(static problem => problem is NodeProblem.TablesLeaderless)
        && !upstream.IsCongested && groups.Membership.Nodes.All(static node => node.State == MemberState.Member);

    /// <summary>Runs until cancelled. Call it once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(CheckAsync, [], time, logger, stopping);

    /// <returns>The time until the next check.</returns>
    private async Task<TimeSpan> CheckAsync(CancellationToken stopping)
    {
        if (!_rounds.CanRetry(time))
            return CheckInterval;

        ITableGroup[] tables = [.. served.Snapshot.Tables.Select(static table => table.Group)];
        ITableGroup[] misplaced = [.. SelectTablesToTake(tables)];
        if (misplaced.Length < MinMisplacedTables || 100 * misplaced.Length < MinMisplacedPercent * tables.Count(IsPreferredHere))
        {
            _healthySince = null;
            _rounds.RecordSuccess();
            return CheckInterval;
        }

        _healthySince = IsSiteHealthy ? _healthySince ?? time.GetTimestamp() : null;
        if (_healthySince is not { } healthySince)
            return CheckInterval;
        if (time.GetElapsedTime(healthySince) < RequiredHealthyTime)
            return HealthCheckInterval;

        _healthySince = null;
        _rounds.RecordFailure(time);
        int takenCount = await TakeAsync(misplaced, stopping);
        LogBalanced(takenCount, misplaced.Length);
        return CheckInterval;
    }

    /// <summary>Selects a table only if its leader then leads no fewer than this node, so that no move makes the balance worse.</summary>
    private IEnumerable<ITableGroup> SelectTablesToTake(ITableGroup[] tables)
    {
        Dictionary<long, int> countByLeader = tables.CountBy(static group => group.LeaderNodeId).ToDictionary();
        int ownCount = countByLeader.GetValueOrDefault(options.RaftNodeId);
        foreach (ITableGroup group in tables.Where(IsPreferredHere).Where(IsMisplaced))
        {
            long leader = group.LeaderNodeId;
            if (countByLeader.GetValueOrDefault(leader) < ownCount + 2)
                continue;
            countByLeader[leader]--;
            ownCount++;
            yield return group;
        }
    }

    private bool IsPreferredHere(ITableGroup group) => PreferredLeader.Of(group.GroupId, groups.PeerRpc.Nodes) == options.RaftNodeId;

    private bool IsMisplaced(ITableGroup group) => group.LeaderNodeId != options.RaftNodeId && !chosenLeaders.HasChosenLeader(group);

    /// <summary>Takes one table at a time, and ends early if the site gets a problem.</summary>
    private async Task<int> TakeAsync(ITableGroup[] misplaced, CancellationToken stopping)
    {
        int takenCount = 0;
        foreach (ITableGroup group in misplaced.Where(IsMisplaced).TakeWhile(_ => IsSiteHealthy))
        {
            if (await TryTakeAsync(group, stopping))
                takenCount++;
        }

        return takenCount;
    }

    private async Task<bool> TryTakeAsync(ITableGroup group, CancellationToken stopping)
    {
        using TimeLimit limit = new(TransferTimeout, time, stopping);
        try
        {
            // Catch up first, or the table's writes would wait for that.
            BarrierOutcome barrier = await group.ReadBarrierAsync(limit.Token);
            return barrier.Succeeded && await group.MoveLeaderAsync(options.RaftNodeId, limit.Token) is null;
        }
        catch (OperationCanceledException) when (!stopping.IsCancellationRequested)
        {
            return false;
        }
    }

    [LoggerMessage(LogLevel.Information, "Raft leaders balanced: this node took {TakenCount} of {MisplacedCount} tables from other nodes")]
    private partial void LogBalanced(int takenCount, int misplacedCount);
}
