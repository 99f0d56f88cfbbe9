using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Promotions.Gossip;

namespace Regatta.Server.Operations.Health;

/// <summary>
/// Sends health reports upstream, toward the leader site. The catalogue's Raft leader produces this site's report. Every node also forwards
/// the reports that it receives from downstream sites, batched into one call per second.
/// </summary>
internal sealed class SiteHealthReporter(
    ServerOptions options, SiteLeadership leadership, TableCatalogue catalogue, SiteWideHealthCheck check, HealthReportCache latest,
    TablePositionTracker positions, GossipScheduler gossip, IRemoteSiteClient remote, NodeAddresses addresses, TimeProvider time,
    RelayConsentSigner consents, StandbyReachabilityMonitor standbys, ClockSkewMonitor clocks, EpochGossip epochs, PromotionRights rights,
    ILogger<SiteHealthReporter> logger)
{
    private static readonly TimeSpan ReportInterval = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan ReportForwardInterval = TimeSpan.FromSeconds(1);

    // Replaces ReportForwardInterval while a client is waiting for sites to reach a revision.
    private static readonly TimeSpan RevisionWaitPollInterval = TimeSpan.FromMilliseconds(250);
    private static readonly TimeSpan MinLoopDelay = TimeSpan.FromMilliseconds(10);

    private readonly HealthReportSender _sender = new(latest, remote.SendReportsAsync, time);
    private readonly ReportingProcess _processIdentity =
        new()
        {
            NodeId = (ulong)options.RaftNodeId,
            Id = epochs.ProcessInstanceId,
            HasJoined = rights.LocalIdentity?.JoinedKeyHash is not null,
        };

    private SiteReport _lastReport = new();
    private Guid _upstreamSiteId;
    private TimeSpan _nextReportAt;

    // Limits the extra reports that state changes trigger to one per ReportForwardInterval.
    private TimeSpan _extraReportAllowedAt;

    private bool IsReporter => catalogue.Group.LeaderNodeId == options.RaftNodeId;

    /// <summary>Call this only once.</summary>
    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(RunOnceAsync, [positions.TrackingStarted], time, logger, stopping);

    private async Task<TimeSpan> RunOnceAsync(CancellationToken stopping)
    {
        // Wait until the client port is bound, because the report includes its address.
        if (addresses.ApiAddress.Port == 0)
            return RevisionWaitPollInterval;

        // When the upstream site changes, name the new one in the report immediately. If we waited for it to answer and it never did, the
        // report would blame the previous upstream for the outage.
        if ((leadership.Upstream.Relay?.Id ?? leadership.Current.WriteOriginSiteId) is { } upstream && upstream != _upstreamSiteId)
            (_upstreamSiteId, _sender.UpstreamSiteId) = (upstream, CommandProtoMapper.Id(upstream));
        if (IsReporter && (latest.Uptime + MinLoopDelay >= _nextReportAt || HasUnreportedChanges()))
            await CreateReportAsync(stopping);
        bool sendsReports = !leadership.IsLeaderSite && catalogue.UpstreamKind.ExchangesReports;
        if (sendsReports && !(await TrySendAsync(stopping) && HasRecentLeaderSiteReport()))
            gossip.RequestUrgentRound();

        TimeSpan interval = positions.HasTrackedTables ? RevisionWaitPollInterval : ReportForwardInterval;
        if (!IsReporter)
            return interval;
        if (HasUnreportedChanges())
            return MinLoopDelay;
        return TimeSpan.FromTicks(Math.Clamp((_nextReportAt - latest.Uptime).Ticks, MinLoopDelay.Ticks, interval.Ticks));
    }

    private bool HasUnreportedChanges() => latest.Uptime >= _extraReportAllowedAt
        && ((!_lastReport.Leads && _lastReport.Upstream != _sender.UpstreamSiteId)
            || !Equals(_lastReport.Consent, consents.SignAllowedRelays())
            || !positions.GetPositions().SequenceEqual(_lastReport.Positions));

    private bool HasRecentLeaderSiteReport() => latest.RecentLeaderSite(leadership.SiteId) is not null;

    private async Task CreateReportAsync(CancellationToken stopping)
    {
        TimeSpan startedAt = latest.Uptime;
        if (startedAt + MinLoopDelay < _nextReportAt)
            _extraReportAllowedAt = startedAt + ReportForwardInterval;
        _nextReportAt = startedAt + ReportInterval;
        SiteCheckResult site = await check.RunAsync(withDetails: false, stopping);
        _lastReport = site.Report;
        _lastReport.WantedTables.AddRange(
            site.TablesToTrack.Distinct().Take(TablePositionTracker.MaxTrackedTables).Order(StringComparer.Ordinal));
        _lastReport.Positions.AddRange(positions.GetPositions());
        _lastReport.Feedback.AddRange(site.Feedback);
        _lastReport.Purges = site.Purges;
        _lastReport.Consent = consents.SignAllowedRelays();
        _lastReport.Reporter = _processIdentity;
        _lastReport.StandbyChecks = standbys.Checks;
        _sender.AddLocal(_lastReport, startedAt);
    }

    /// <returns>False if there is no upstream, it does not answer, or its epoch is not the latest that this node knows.</returns>
    private async Task<bool> TrySendAsync(CancellationToken stopping)
    {
        try
        {
            if (remote.UpstreamAddresses.IsEmpty)
                return false;
            long sentAt = time.GetTimestamp();
            if (await _sender.SendAsync(stopping) is not { } receipt)
                return true;
            if (receipt.HasTimeMs)
                clocks.Record(ClockSkewMonitor.UpstreamPseudoNodeId, sentAt, receipt.TimeMs);
            return CommandProtoMapper.FromProto(receipt.Epoch) == leadership.LatestEpoch;
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException)
        {
            stopping.ThrowIfCancellationRequested();
            return false;
        }
    }
}
