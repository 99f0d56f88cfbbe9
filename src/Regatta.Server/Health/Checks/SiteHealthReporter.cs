using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Health.Checks;

/// <summary>
/// Sends health reports upstream, toward the leader site. The catalogue's Raft leader produces this site's report. Every node also forwards
/// the reports that it receives from downstream sites, batched into one call per second.
/// </summary>
/// <param name="requestUrgentGossip">Asks other sites who leads. Called while the leader site is not heard.</param>
internal sealed class SiteHealthReporter(
    ServerOptions options, SiteLeadership leadership, TableCatalogue catalogue, SiteWideHealthCheck check, HealthReportCache latest,
    TablePositionTracker positions, Action requestUrgentGossip, IRemoteSiteClient remote, NodeAddresses addresses, TimeProvider time,
    RelayConsentSigner consents, ClockSkewMonitor clocks, EpochGossip epochs, PromotionRights rights, ILogger<SiteHealthReporter> logger)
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
        Guid? upstream = leadership.Upstream.Relay?.Id ?? leadership.Current.WriteOriginSiteId;
        if (upstream is { } upstreamId && upstreamId != _upstreamSiteId)
        {
            _upstreamSiteId = upstreamId;
            _sender.UpstreamSiteId = CommandProtoMapper.Id(upstreamId);
        }

        bool isReportDue = latest.Uptime + MinLoopDelay >= _nextReportAt;
        if (IsReporter && (isReportDue || HasUnreportedChanges()))
            await CreateReportAsync(stopping);

        if (!leadership.IsLeaderSite && catalogue.UpstreamKind.ExchangesReports)
        {
            bool isUpstreamCurrent = await TrySendAsync(stopping);
            if (!isUpstreamCurrent || !HasRecentLeaderSiteReport())
                requestUrgentGossip();
        }

        TimeSpan interval = positions.HasTrackedTables ? RevisionWaitPollInterval : ReportForwardInterval;
        if (!IsReporter)
            return interval;
        if (HasUnreportedChanges())
            return MinLoopDelay;
        return TimeSpan.FromTicks(Math.Clamp((_nextReportAt - latest.Uptime).Ticks, MinLoopDelay.Ticks, interval.Ticks));
    }

    private bool HasUnreportedChanges()
    {
        if (latest.Uptime < _extraReportAllowedAt)
            return false;
        if (!_lastReport.Leads && _lastReport.Upstream != _sender.UpstreamSiteId)
            return true;
        if (!Equals(_lastReport.Consent, consents.SignAllowedRelays()))
            return true;
        return !positions.GetPositions().SequenceEqual(_lastReport.Positions);
    }

    private bool HasRecentLeaderSiteReport() => latest.RecentLeaderSite(leadership.SiteId) is not null;

    private async Task CreateReportAsync(CancellationToken stopping)
    {
        TimeSpan startedAt = latest.Uptime;
        if (startedAt + MinLoopDelay < _nextReportAt)
            _extraReportAllowedAt = startedAt + ReportForwardInterval;
        _nextReportAt = startedAt + ReportInterval;
        SiteCheckResult site = await check.RunAsync(withDetails: false, stopping);
        _lastReport = site.Report;
        IEnumerable<string> wantedTables = site.Nodes.All.SelectMany(static node => node.WantedTables).Distinct();
        _lastReport.WantedTables.AddRange(wantedTables.Take(TablePositionTracker.MaxTrackedTables).Order(StringComparer.Ordinal));
        _lastReport.Positions.AddRange(positions.GetPositions());
        _lastReport.Consent = consents.SignAllowedRelays();
        _lastReport.Reporter = _processIdentity;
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
