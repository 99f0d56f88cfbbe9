using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Promotions;

/// <summary>Reports <see cref="StartupFacts"/> to the recovery state machine until that lets this node accept writes.</summary>
/// <remarks>See docs/design/failover.md#a-leader-site-asks-before-it-writes.</remarks>
internal sealed partial class StartupCheck(
    SiteLeadership leadership, WriteGate gate, RecoveryDriver driver, StartupSiteSurvey survey, CopyIdSurvey copyIds, EpochGossip gossip,
    SiteNodeRegistry registry, TableCatalogue catalogue, HealthReportCache reports, ServedTables served, NodeDirectory directory,
    CallDeadlinePool deadlines, CallerConsents callers, TimeProvider time, ILogger<StartupCheck> logger)
{
    private const string LacksOwnPromotionMessage =
        "no site accepts writes, because this one has started from disks that are older than its own promotion. "
            + "To fetch the other sites' newer data and lead again, run `regatta site promote --force`";

    private const string FollowsOwnAddressMessage =
        "no site accepts writes, because this one was recovered from a disk that is older than the last leader site at its address. "
            + "To fetch the other sites' newer data and lead, run `regatta site promote --force`";

    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private string? _lastError;

    /// <summary>What the latest check has relied on. Null before the first. Thread-safe.</summary>
    public StartupFacts? Facts { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    private IReadOnlyList<string> UnheardSites =>
        gate.HasPassedStartup && Facts is { HasTimedOut: true, PeerAcceptsWrites: false } facts ? facts.SilentSites : [];

    private bool LacksOwnPromotion
    {
        get
        {
            if (gate.Recovery.StartupBlock is null || Facts is not { Site: var site })
                return false;
            bool wasPromotedByForce = site.LatestEpoch.IsForced && site.LatestEpoch.Site == site.SiteId;
            return wasPromotedByForce && site.LatestEpoch > catalogue.Epoch;
        }
    }

    /// <summary>Warns of each site that has neither answered at the start nor reported since. Thread-safe.</summary>
    public IEnumerable<string> UnheardSiteWarnings() => UnheardSites
        .Where(name => survey.PromotableNodes.Any(node => node.Name == name))
        // A site that was rebuilt or recovered reports under its old name, with a new id.
        .Where(name => catalogue.AllSiteNodes().All(node => node.Name != name || reports.IsSilent(node.Site)))
        .Select(static name => $"this site has started without an answer from site {name}, which may have been promoted");

    /// <summary>Reports old disks while they hold this node's writes. Thread-safe.</summary>
    public IEnumerable<HealthFinding> OldDiskFindings()
    {
        if (gate is { IsLeaderSite: true, StartupBlock: not null })
        {
            SiteState site = leadership.Current;
            return PeerStartupFacts.FindingsOf(directory.MayLackWrites, gate.Recovery.SitesAheadOf(site), site.AppliedEpoch.Number);
        }

        if (LacksOwnPromotion)
            return [HealthFindings.Of(HealthFinding.Types.Kind.Other, LacksOwnPromotionMessage)];
        if (survey.FollowsOwnAddress && reports.RecentLeaderSite(leadership.SiteId) is null)
            return [HealthFindings.Of(HealthFinding.Types.Kind.Other, FollowsOwnAddressMessage)];
        return [];
    }

    /// <summary>Reports that this site and its successor wait for each other, because both lack the handover. Thread-safe.</summary>
    public IEnumerable<HealthFinding> ForgottenHandoverFindings()
    {
        SiteEpoch handover = leadership.LatestEpoch;
        if (handover.IsForced || handover.PromotedBy != leadership.SiteId || handover <= catalogue.Epoch)
            yield break;
        // A successor that has the handover leads, and this site pulls it from there.
        if (reports.Find(CommandProtoMapper.Id(handover.Site)) is not { Report.Leads: false } successor || !reports.IsRecent(successor))
            yield break;
        if (successor.Report.Findings.All(static finding => finding.Kind != HealthFinding.Types.Kind.LeaderSiteUnreachable))
            yield break;
        string[] others = [.. survey.PromotableNodes.Where(node => node.Site != handover.Site).Select(static node => node.Name).Distinct()];
        yield return HealthFindings.Of(HealthFinding.Types.Kind.Other, DescribeForgottenHandover(successor.Report.Name, others));
    }

    /// <summary>Whether other sites must be asked before this node changes anything. On old disks, a change forks the history.</summary>
    public bool NeedsSurvey => survey.IsNeeded;

    /// <summary>Finishes the check at once if it needs no other site. Call it when the catalogue and the tables are up to date.</summary>
    public async Task FinishIfNoSurveyNeededAsync(CancellationToken stopping)
    {
        if (!await TryCheckHandoverAsync(stopping))
            return;
        SiteState site = leadership.Current;
        if (!site.ClaimsLeadership || (site.IsLeaderSite && !NeedsSurvey))
            await TryReportAsync(stopping);
    }

    /// <summary>
    /// Runs until cancelled. Call it after <see cref="FinishIfNoSurveyNeededAsync"/>, once the replication port is bound.
    /// </summary>
    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync(CheckAsync, [survey.Changed, callers.Changed, leadership.Changed], time, logger, stopping);
        await survey.StopAsync();
    }

    /// <param name="others">The other promotable sites. One of them has announced the handover, unless it is unknown or untrusted.</param>
    private static string DescribeForgottenHandover(string successor, string[] others)
    {
        string cause = "no site accepts writes, because this one has started from disks that are older than its handover to site "
            + $"{successor}, which lacks that handover too. ";
        if (others.Length == 0)
            return cause + "To lead again, without the writes that followed it, run `regatta site promote --force` at this site";
        return cause
            + "To keep the writes that followed the handover, run `regatta site promote --force` "
            + $"at a site that has them ({NameList.FormatBriefly(others)}). "
            + $"To keep the writes that followed the restore instead, run {WriteBlockReason.ForcePromoteCommand(others)} at this site";
    }

    private async Task<TimeSpan> CheckAsync(ChangeWaiter next, CancellationToken stopping)
    {
        if (!await TryCheckHandoverAsync(stopping))
            return StartupSiteSurvey.PollInterval;
        if (gate.Recovery.StartupBlock is not null)
        {
            if (survey.IsOutdated)
                await survey.StopAsync();
            bool hasSucceeded = await TryReportAsync(stopping);
            survey.StoreObjections();
            return hasSucceeded ? StartupSiteSurvey.PollInterval : RetryDelay;
        }

        await survey.StopAsync();
        survey.StoreObjections();
        if (!directory.MayLackWrites)
            return Timeout.InfiniteTimeSpan;
        // Until the catalogue has the copy id, a restart would make another break.
        if (gate.HasPassedStartup && !registry.IsCopyIdRegistered)
            await gossip.EnsureRegisteredAsync(checksIdentity: false, stopping);
        ServedTable? unbroken = served.Snapshot.Tables.FirstOrDefault(table => gate.EpochStateOf(table).AwaitsBreak);
        unbroken?.SubscribeToInitialSync(next);
        if (unbroken is not null || IsEnteringOwnEpoch(leadership.Current))
            return StartupSiteSurvey.PollInterval;
        directory.SetMayLackWrites(false);
        return Timeout.InfiniteTimeSpan;
    }

    /// <summary>
    /// If the site is part of a handover, and the catalogue lacks the copy id of one of its nodes, then the handover can be older than the
    /// restore. This node then goes on as if it had just started from a copy. See docs/design/failover.md#copy-ids.
    /// </summary>
    /// <returns>False if too few peers have answered.</returns>
    private async Task<bool> TryCheckHandoverAsync(CancellationToken stopping)
    {
        SiteState site = leadership.Current;
        if (!gate.MustCheckHandover(gate.Recovery, site))
            return true;
        Dictionary<long, ulong>? ids = await copyIds.TryCollectAsync(stopping);
        // A later epoch would have other registrations.
        if (ids is null || leadership.Current.AppliedEpoch != site.AppliedEpoch)
            return false;
        bool isReplayed = !ids.Values.All(id => WasRegisteredInTime(id, site));
        if (isReplayed)
            directory.SetMayLackWrites(true);
        using CallDeadline deadline = deadlines.StartUnlimited(stopping);
        await driver.RunAsync(() => new RecoveryEvent.HandoverChecked(site.AppliedEpoch, isReplayed), new PromoteRequest(), deadline);
        return true;
    }

    // In the successor's epoch, only the successor registers ids. It registers its own only after this check.
    private bool WasRegisteredInTime(ulong copyId, SiteState site) =>
        registry.FindRegistrations(copyId).Any(record => site.IsLeaderSite || record.CopyIdEpoch < site.AppliedEpoch.Number);

    private async Task<bool> TryReportAsync(CancellationToken stopping)
    {
        try
        {
            using CallDeadline deadline = deadlines.StartUnlimited(stopping);
            await driver.RunAsync(() => new RecoveryEvent.StartupChecked(Facts = CollectFacts(stopping)), new PromoteRequest(), deadline);
            foreach (string site in UnheardSites)
                LogSilent(site);
            return true;
        }
        catch (ServerException e) when (!stopping.IsCancellationRequested)
        {
            if (e.Message != _lastError)
                LogFailed(_lastError = e.Message);
            return false;
        }
    }

    private StartupFacts CollectFacts(CancellationToken stopping)
    {
        SiteState site = leadership.Current;
        bool hasHeardOfOtherLeader = (reports.RecentLeaderSite(site.SiteId) ?? site.SiteId) != site.SiteId;
        StartupFacts facts = new(site)
        {
            IsCopy = directory.MayLackWrites,
            HasLiveLeaderSite = !catalogue.UpstreamKind.ExchangesReports || hasHeardOfOtherLeader,
            IsEnteringOwnEpoch = IsEnteringOwnEpoch(site),
        };
        return site.ClaimsLeadership ? survey.AddResponses(facts, stopping) : facts;
    }

    private bool IsEnteringOwnEpoch(SiteState site) => site.LatestEpoch.PromotedBy == site.SiteId
        && (site.AppliedEpoch != site.LatestEpoch || served.Snapshot.Tables.Any(table => site.MustEnterEpoch(gate.EpochStateOf(table))));

    [LoggerMessage(LogLevel.Warning, "Leader site starts without an answer from site {Site}, which may have been promoted")]
    private partial void LogSilent(string site);

    [LoggerMessage(LogLevel.Error, "Automatic recovery failed; the node holds writes and tries again: {Reason}")]
    private partial void LogFailed(string reason);
}
