using Microsoft.Extensions.Logging;
using Regatta.Protocol.Replication;
using Regatta.Server.Options;
using Regatta.Server.Sites;

namespace Regatta.Server.Staleness;

/// <summary>
/// Periodically renews the freshness watermarks of this node's tables (the revision and time from which staleness is calculated): at the
/// leader site by asking the tables' Raft leaders, at a follower site by asking the leader site. Thread-safe.
/// </summary>
internal sealed class FreshnessProbes(
    SiteLeadership leadership, WatermarkCollector collector, LeaderSiteProbe leader, ProbeMessages messages, ServerOptions options,
    Freshness freshness, TimeProvider time, ILogger<FreshnessProbes> logger)
{
    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(
        token => leadership.Leads ? collector.RefreshAsync() : freshness.IsKnown ? leader.ProbeAllAsync(token) : Task.CompletedTask,
        options.ReplicationProbeInterval, time, logger, cancellationToken);

    /// <summary>
    /// The watermarks for other nodes of this site: at the leader site those of the tables that this node leads, at a follower site all.
    /// </summary>
    public async Task<ProbeResponse> KnownAsync()
    {
        long received = time.GetTimestamp();
        return leadership.Leads ? messages.Of(await collector.LedAsync(), received) : messages.Known(received);
    }
}
