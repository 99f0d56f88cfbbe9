using Microsoft.Extensions.Logging;
using Regatta.Protocol.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.Staleness;

/// <summary>
/// Periodically renews the freshness watermarks from which this node calculates each table's staleness. A node of the leader site asks the
/// tables' Raft leaders, and a node of a follower site asks the leader site. Thread-safe.
/// </summary>
internal sealed class FreshnessProbes(
    SiteLeadership leadership, WatermarkCollector collector, LeaderSiteProbe leader, ProbeMessages messages, ServerOptions options,
    Freshness freshness, ServedTables tables, TimeProvider time, ILogger<FreshnessProbes> logger)
{
    private const int TablesPerInterval = 200;
    private const int MostIntervals = 5;

    private readonly ProbePace _pace = new(options.ReplicationProbeInterval);
    private int _intervals;

    /// <inheritdoc cref="ProbePace.Slack"/>
    public TimeSpan Slack => _pace.Slack;

    /// <summary>Refreshes the tables' watermarks periodically until cancelled. Call it once.</summary>
    /// <param name="renewed">Called after each refresh.</param>
    public Task RunAsync(Action renewed, CancellationToken cancellationToken) => WorkLoop.RunAsync(
        async token =>
        {
            bool leads = leadership.Leads;
            if (!(leads ? IsRefreshDue() : IsProbeDue()))
                return;
            await (leads ? collector.RefreshAsync() : leader.ProbeAllAsync(token));
            renewed();
        },
        options.ReplicationProbeInterval, time, logger, cancellationToken);

    /// <summary>
    /// Returns the watermarks to share with the other nodes of this site. A node of a follower site shares all of them. A node of the
    /// leader site shares only those of the tables for which it is the Raft leader.
    /// </summary>
    public async Task<ProbeResponse> KnownAsync()
    {
        long received = time.GetTimestamp();
        return leadership.Leads ? messages.Of(await collector.LedAsync(), received) : messages.Known(received);
    }

    private bool IsProbeDue()
    {
        long revisions = tables.Snapshot.Tables.Aggregate(0L, static (sum, table) => unchecked(sum + table.Group.Reader.Revision));
        return freshness.IsKnown && _pace.IsDue(freshness.TakeDemand(), revisions);
    }

    /// <summary>
    /// Whether to refresh the freshness watermarks on this tick. A refresh visits every table, so ticks are skipped when there are many
    /// tables. A read that needs a newer watermark in the meantime runs its own read barrier.
    /// </summary>
    private bool IsRefreshDue()
    {
        if (++_intervals < MostIntervals && _intervals * TablesPerInterval < tables.Snapshot.Tables.Count)
            return false;
        _intervals = 0;
        return true;
    }
}
