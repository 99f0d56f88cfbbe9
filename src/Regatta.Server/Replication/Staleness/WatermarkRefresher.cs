using Microsoft.Extensions.Logging;
using Regatta.Protocol.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Replication.Staleness;

/// <summary>A node of the leader site asks the tables' Raft leaders. A node of a follower site asks the leader site. Thread-safe.</summary>
internal sealed class WatermarkRefresher(
    SiteLeadership leadership, WatermarkCollector collector, UpstreamWatermarkProbe leader, WatermarkMessages messages,
    ServerOptions options, ReadFreshnessGate freshness, ServedTables tables, TimeProvider time, ILogger<WatermarkRefresher> logger)
{
    private const int TablesPerInterval = 200;
    private const int MaxIntervalsBetweenRefreshes = 5;

    private readonly ProbePacer _pacer = new(options.ReplicationProbeInterval, time);
    private int _intervalsSinceRefresh;

    /// <inheritdoc cref="ProbePacer.ExtraIdleStaleness"/>
    public TimeSpan ExtraIdleStaleness => _pacer.ExtraIdleStaleness;

    /// <summary>Runs until cancelled. Call it only once.</summary>
    public Task RunAsync(Action onRefreshed, CancellationToken cancellationToken) => WorkLoop.RunAsync(
        async token =>
        {
            bool isLeaderSite = leadership.IsLeaderSite;
            if (!(isLeaderSite ? IsRefreshDue() : IsProbeDue()))
                return;
            await (isLeaderSite ? collector.RefreshAsync() : leader.ProbeAllAsync(token));
            onRefreshed();
        },
        options.ReplicationProbeInterval, time, logger, cancellationToken);

    /// <summary>
    /// Returns the watermarks to share with the other nodes of this site. A node of a follower site shares all of them. A node of the
    /// leader site shares only those of the tables for which it is the Raft leader.
    /// </summary>
    public async Task<ProbeResponse> GetWatermarksForPeersAsync()
    {
        long receivedAt = time.GetTimestamp();
        if (leadership.IsLeaderSite)
            return messages.Encode(await collector.RefreshLedTablesAsync(), receivedAt);
        return messages.EncodeLatest(receivedAt);
    }

    private bool IsProbeDue()
    {
        long revisions = tables.Snapshot.Tables.Aggregate(0L, static (sum, table) => unchecked(sum + table.Group.Reader.Revision));
        return freshness.IsStalenessMeasurable && _pacer.IsDue(freshness.TakeWatermarkDemand(), revisions);
    }

    /// <summary>
    /// A refresh visits every table, so ticks are skipped when there are many tables. A read that needs a newer watermark in the meantime
    /// runs its own read barrier.
    /// </summary>
    private bool IsRefreshDue()
    {
        if (++_intervalsSinceRefresh < MaxIntervalsBetweenRefreshes
            && _intervalsSinceRefresh * TablesPerInterval < tables.Snapshot.Tables.Count)
            return false;
        _intervalsSinceRefresh = 0;
        return true;
    }
}
