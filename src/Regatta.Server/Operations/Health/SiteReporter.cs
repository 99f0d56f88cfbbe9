using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Gossip;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Reports;

namespace Regatta.Server.Operations.Health;

/// <summary>
/// Sends health reports upstream, toward the leader site. The catalogue's Raft leader produces this site's report. Every node also forwards
/// the reports that it receives from downstream sites, batched into one call per second.
/// </summary>
internal sealed class SiteReporter(
    ServerOptions options, SiteLeadership leadership, TableCatalogue catalogue, SiteCheck check, LatestReports latest,
    TablePositions positions, GossipRounds gossip, IRemoteSites remote, NodeAddresses addresses, TimeProvider time,
    RelayConsents consents, StandbyMonitor standbys, ClockSkew clocks, EpochGossip epochs, PromotionRights rights,
    ILogger<SiteReporter> logger)
{
    private static readonly TimeSpan ReportInterval = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan RelayInterval = TimeSpan.FromSeconds(1);

    // How often to check for reports to send while a client is waiting for sites to reach a revision. Replaces RelayInterval during that
    // time.
    private static readonly TimeSpan WantedInterval = TimeSpan.FromMilliseconds(250);
    private static readonly TimeSpan ShortestDelay = TimeSpan.FromMilliseconds(10);

    private readonly ReportSender _sender = new(latest, remote.SendReportsAsync, time);
    private readonly ReportingProcess _process =
        new() { NodeId = (ulong)options.RaftNodeId, Id = epochs.ProcessId, HasJoined = rights.Own?.JoinedKey is not null };

    private SiteReport _last = new();
    private Guid _upstream;
    private TimeSpan _due;

    // The earliest time at which a change in this site's state can trigger an extra report. Limits such reports to one per RelayInterval.
    private TimeSpan _newsDue;

    private bool MakesReports => catalogue.Group.LeaderNodeId == options.RaftNodeId;

    /// <summary>Sends the health reports of this site and its downstream sites upstream, until cancelled. Call this only once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(PassAsync, [positions.Asked], time, logger, stopping);

    private async Task<TimeSpan> PassAsync(CancellationToken stopping)
    {
        // Wait until the client port is bound, because the report includes its address.
        if (addresses.Api.Port == 0)
            return WantedInterval;

        // When the upstream site changes, name the new one in the report immediately. If we waited for it to answer and it never did, the
        // report would blame the previous upstream for the outage.
        if ((leadership.Upstream.Relay?.Id ?? leadership.Current.Source) is { } upstream && upstream != _upstream)
            (_upstream, _sender.Upstream) = (upstream, CommandMessages.Id(upstream));
        if (MakesReports && (latest.Now + ShortestDelay >= _due || HasNews()))
            await MakeReportAsync(stopping);
        if (!leadership.Leads && !catalogue.FollowsGoRegatta && !(await TrySendAsync(stopping) && HearsLeaderSite()))
            gossip.Hurry();

        TimeSpan interval = positions.AreWanted ? WantedInterval : RelayInterval;
        return !MakesReports ? interval
            : HasNews() ? ShortestDelay
            : TimeSpan.FromTicks(Math.Clamp((_due - latest.Now).Ticks, ShortestDelay.Ticks, interval.Ticks));
    }

    private bool HasNews() => latest.Now >= _newsDue
        && ((!_last.Leads && _last.Upstream != _sender.Upstream) || !Equals(_last.Consent, consents.Sign())
            || !positions.Describe().SequenceEqual(_last.Positions));

    private bool HearsLeaderSite() => latest.RecentLeaderSite(leadership.Site) is not null;

    private async Task MakeReportAsync(CancellationToken stopping)
    {
        TimeSpan began = latest.Now;
        if (began + ShortestDelay < _due)
            _newsDue = began + RelayInterval;
        _due = began + ReportInterval;
        CheckedSite site = await check.RunAsync(withDetails: false, stopping);
        _last = site.Report;
        _last.WantedTables.AddRange(site.WantedTables.Distinct().Take(TablePositions.MostTables).Order(StringComparer.Ordinal));
        _last.Positions.AddRange(positions.Describe());
        _last.Feedback.AddRange(site.Feedback);
        _last.Purges = site.Purges;
        _last.Consent = consents.Sign();
        _last.Reporter = _process;
        _last.StandbyChecks = standbys.Checks;
        _sender.AddOwn(_last, began);
    }

    /// <summary>Tries to send health reports to the upstream site.</summary>
    /// <returns>
    /// False if there is no upstream site, if it does not answer, or if its epoch differs from the latest that this node knows.
    /// </returns>
    private async Task<bool> TrySendAsync(CancellationToken stopping)
    {
        try
        {
            if (remote.UpstreamAddresses.IsEmpty)
                return false;
            long sent = time.GetTimestamp();
            if (await _sender.SendAsync(stopping) is not { } receipt)
                return true;
            if (receipt.HasTimeMs)
                clocks.Record(ClockSkew.Upstream, sent, receipt.TimeMs);
            return CommandMessages.Read(receipt.Epoch) == leadership.Latest;
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException)
        {
            stopping.ThrowIfCancellationRequested();
            return false;
        }
    }
}
