using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Lifecycle;

namespace Regatta.Server.Promotions;

/// <summary>Checks whether this site needs a promotion, whether it may have one, and whether one is complete. Thread-safe.</summary>
internal sealed class PromotionChecks(
    SiteLeadership leadership, WriteGate gate, TableCatalogue catalogue, ServedTables served, ReconciledTables reconciled,
    PromotionCatchUp catchUp, SiteNodeRegistry registry, PromotionRights rights, WitnessLeaseRenewer renewal,
    EpochConflictTracker conflicts, HealthReportCache reports, TimeProvider time)
{
    public static readonly ServerError NoAddressError = ServerError.FailedPrecondition(
        "this site cannot be promoted, because other sites have no address for it: set replication.address on this site's nodes "
        + "(if that address is 0.0.0.0, also set replication.advertise-address)");

    private static readonly ServerError SupersededError = new(ErrorKind.Aborted,
        "another site was promoted during this promotion, so this site is not the leader site; see `regatta status`");

    private static readonly ServerError NoLeaseError = ServerError.FailedPrecondition(
        "this site was promoted, but refuses writes until a majority of its witnesses confirms it as the leader site; see "
        + "`regatta status`");

    // How long other sites might still report a conflict that a new epoch has resolved.
    private static readonly TimeSpan StaleConflictReportWindow = TimeSpan.FromMilliseconds(HealthDiagnosis.SilenceTimeoutMs);

    // How long the clients of a site that was just lost need to arrive elsewhere, be refused, and appear in a report.
    private static readonly TimeSpan ClientArrivalWindow = TimeSpan.FromSeconds(5);

    private static readonly TimeSpan ReportPollInterval = TimeSpan.FromMilliseconds(100);

    private bool IsWorkingLeaderSite => AcceptsAllWrites(new ChangeWaiter()) && !renewal.IsSuperseded;

    // After a start, the other sites must reconnect and compare their histories before they can report a conflict.
    private bool AwaitsFirstReports => reports.Uptime < StaleConflictReportWindow
        && catalogue.AllSiteNodes().Any(node => node.Site != leadership.SiteId);

    /// <summary>Returns the recovery that an operator's request needs, or null if it needs none.</summary>
    /// <exception cref="ServerException">This site cannot be promoted.</exception>
    public async Task<RecoveryCause?> FindCauseAsync(bool isFromGo, ulong bump, CallDeadline deadline)
    {
        TimeSpan requestedAt = reports.Uptime;
        await catchUp.ReadBarrierOnAllTablesAsync(deadline);
        // A wrong guess would either break all histories a second time, or leave a site stuck.
        while (!isFromGo && CauseIf(hasConflict: false) is null && HasConflict(requestedAt) is null)
            await Task.Delay(ReportPollInterval, time, deadline.Token);
        RecoveryCause? cause = null;
        if (!isFromGo)
            cause = CauseIf(HasConflict(requestedAt) is true);
        else if (!leadership.IsLeaderSite)
            cause = RecoveryCause.GoTakeover;
        if (cause is not null)
            ThrowUnlessEligible(cause);
        return cause;

        RecoveryCause? CauseIf(bool hasConflict) => RecoveryState.CauseOfRequest(
            IsWorkingLeaderSite, hasConflict, (long)bump, lastBump: catalogue.Epoch.IsForced ? catalogue.LastRevisionBump : 0);
    }

    /// <param name="cause">Null for a planned handover.</param>
    public void ThrowUnlessEligible(RecoveryCause? cause)
    {
        catchUp.ThrowIfRestrictedByPlacement();
        SiteState site = leadership.Current;
        bool needsAddress = cause != RecoveryCause.Repromotion && !(site.ClaimsLeadership && catalogue.ReadNodesOfAllSites().IsEmpty);
        if (needsAddress && !registry.HasAddress)
            throw NoAddressError.ToException();
        // Granting the right 'promote' is a write, so a leader site that holds writes could never get it.
        if (gate.StartupBlock is null && rights.CheckPromoteRight(rights.LocalIdentity) is { } error)
            throw ServerError.FailedPrecondition(
                $"this site cannot be promoted, because other sites would reject it as the leader site: {error.Message}").ToException();
        if (cause == RecoveryCause.GoTakeover && catalogue.UpstreamKind.HasEpochs)
            throw NoTakeover.Error.ToException();
    }

    /// <param name="next">Collects the signals to wait for before checking again.</param>
    public bool AcceptsAllWrites(ChangeWaiter next)
    {
        next.Register(leadership.Changed, reconciled.Changed);
        return gate.SiteWideBlockReason is null && reconciled.IsCurrent
            && served.Snapshot.Tables.All(table => gate.CanWrite(table) || gate.CanWrite(table.SubscribeToInitialSync(next)));
    }

    public string DescribeProgress()
    {
        if (gate is { IsLeaderSite: true, SiteWideBlockReason: { } reason })
            return $"this site is the leader site, but is {reason.Describe()}";
        return "this site may still become the leader site; `regatta status` shows whether it has";
    }

    /// <summary>Waits for the end of this site's promotion, and returns each table's last revision before it.</summary>
    /// <param name="before">Revisions from before the promotion. Empty if this site was already the leader site.</param>
    /// <exception cref="ServerException">Another site was promoted, or the witnesses did not grant the first lease in time.</exception>
    public async Task<PromotedTable[]> WaitForCompletionAsync(bool isForced, IEnumerable<PromotedTable> before, CancellationToken deadline)
    {
        long withoutLeaseSince = time.GetTimestamp();
        await ChangeWaiter.WaitUntilAsync(
            next =>
            {
                if (AcceptsAllWrites(next) && !catalogue.Read().Restores.Any(restore => restore.IsBefore(catalogue.Epoch)))
                    return true;
                if (isForced && !leadership.IsLeaderSite)
                    throw SupersededError.ToException();
                if (gate.StartupBlock is WriteBlockReason.NewerDataElsewhere or WriteBlockReason.RefusedBySite)
                    throw ServerError.FailedPrecondition(DescribeProgress()).ToException();
                if (gate.SiteWideBlockReason is not (WriteBlockReason.NoLease or WriteBlockReason.MissedWitnessSetup))
                    withoutLeaseSince = time.GetTimestamp();
                if (time.GetElapsedTime(withoutLeaseSince) < PromotionCampaign.VoteTimeout)
                    return false;
                throw NoLeaseError.ToException();
            },
            time, deadline);
        return [.. PromotedTableRows.List(catalogue.Epoch, served.Snapshot.Tables, before, deadline)];
    }

    private bool IsConflict(HealthFinding finding)
    {
        if (finding.IsOutdatedBy(catalogue.Epoch))
            return false;
        return finding is { Kind: HealthFinding.Types.Kind.Diverged, Table: "" } or { Kind: HealthFinding.Types.Kind.UnknownHistory };
    }

    /// <summary>A site that has not reported since the request might have been promoted, and then lost.</summary>
    private bool AwaitsClients(TimeSpan requestedAt) => reports.Uptime < requestedAt + ClientArrivalWindow
        && catalogue.ReadNodesOfAllSites().Any(node => node.Site != leadership.SiteId && !reports.HasReportedSince(node.Site, requestedAt));

    /// <summary>
    /// Whether a site or a client cannot follow this site. Null while reports of that might be outdated, or have yet to arrive.
    /// </summary>
    private bool? HasConflict(TimeSpan requestedAt)
    {
        if (conflicts.Message is not null || conflicts.UnknownHistory is not null)
            return true;
        TimestampedReport[] diverged = [.. reports.Recent.Where(site => site.Report.Findings.Any(IsConflict))];
        if (diverged.Length == 0)
            return AwaitsFirstReports || AwaitsClients(requestedAt) ? null : false;
        if (!catalogue.Epoch.IsForced)
            return true;
        // A node that has restarted must assume that it stopped right after the promotion.
        TimeSpan promotedAt = (reports.Uptime - leadership.TimeSincePromotion) ?? TimeSpan.Zero;
        return diverged.Any(site => site.CreatedAt >= promotedAt + StaleConflictReportWindow) ? true : null;
    }
}
