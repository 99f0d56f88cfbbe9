using Regatta.Protocol.Replication;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Promotions;

/// <summary>
/// The successor's side of a planned promotion; <see cref="HandoverHandler"/> is the leader site's. The epoch's marker is that site's last
/// write to each table, and the successor accepts writes once it has the marker, so nothing is lost. Thread-safe.
/// </summary>
internal sealed class HandoverRequester(
    SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, ReplicationAdmin following, SiteNodeRegistry registry,
    IRemoteSiteClient sites, PromotionChecks checks, PromotionCampaign campaign, SuccessorReachabilityCheck successorCheck,
    TimeProvider time)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan SettleTimeout = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan FetchPollInterval = TimeSpan.FromMilliseconds(100);

    /// <summary>Checks that this site is ready, then asks the leader site to hand over.</summary>
    /// <returns>The tables' revisions before the handover.</returns>
    public async Task<IEnumerable<PromotedTable>> RequestAsync(IList<string> skippedSites, CallDeadline deadline)
    {
        await PromotionCatchUp.ThrowIfNoQuorumAsync(catalogue.Group, deadline);
        await WaitForNewTablesAsync(deadline);
        FollowingResponse before = await GetSettledStatusAsync(deadline.Token);
        if (!leadership.IsLeaderSite)
        {
            UpstreamKind upstream = catalogue.UpstreamKind;
            if (!upstream.HasEpochs)
                throw ServerError.FailedPrecondition(
                    $"the leader site runs {upstream.Name}, which does not support a planned promotion: use --from-go-regatta")
                    .ToException();
            checks.ThrowUnlessEligible(cause: null);
            ThrowIfLagging(before);
            await Task.WhenAll(
                campaign.CheckQuorumAsync(deadline.Token), successorCheck.ThrowIfReportedUnreachableAsync(skippedSites, deadline.Token));
            await SendRequestAsync(deadline);
        }

        return before.Tables.Select(static table =>
            new PromotedTable { Name = table.Name, Revision = table.Revision, FormerLeaderRevision = table.Following.LeaderRevision });
    }

    /// <summary>
    /// Waits while this site is fetching a new, restored or replaced table. The leader site accepts writes meanwhile. After the handover,
    /// nobody could use that table until it has arrived.
    /// </summary>
    private async Task WaitForNewTablesAsync(CallDeadline deadline)
    {
        string? fetching = null;
        try
        {
            while (!leadership.IsLeaderSite && catalogue.UpstreamKind.HasEpochs)
            {
                FollowingResponse status = await following.GetSiteStatusAsync(deadline.Token);
                fetching = status.Tables.FirstOrDefault(IsBeingFetched)?.Name;
                if (fetching is null)
                    return;
                await Task.Delay(FetchPollInterval, time, deadline.Token);
            }
        }
        catch (OperationCanceledException) when (fetching is not null)
        {
            throw ServerError.FailedPrecondition(
                $"the promotion has not begun, because this site is still fetching table '{fetching}'; nothing was changed. "
                + "Repeat the command with a longer --timeout, and see `regatta status`").ToException();
        }
    }

    private bool IsBeingFetched(FollowedTable table) =>
        table.Following.State is Following.Types.State.Snapshot or Following.Types.State.CatchingUp or Following.Types.State.Elsewhere
            && served.Snapshot.Find(table.Name) is { IsInitialSyncDone: false, MayHoldLostTable: false };

    /// <summary>Waits briefly for lagging tables, since lag is normal just after another promotion.</summary>
    private async Task<FollowingResponse> GetSettledStatusAsync(CancellationToken deadline)
    {
        long startedAt = time.GetTimestamp();
        while (true)
        {
            FollowingResponse status = await following.GetSiteStatusAsync(deadline);
            if (!status.Tables.Any(IsUnreadyForHandover) || time.GetElapsedTime(startedAt) > SettleTimeout)
                return status;
            await Task.Delay(RetryDelay, time, deadline);
        }
    }

    /// <summary>
    /// Whether a table is not ready for a planned promotion: its replication is interrupted, or it has not reached the current epoch.
    /// </summary>
    /// <remarks>
    /// Such a table might hold writes that the leader site does not have. Discarding them requires a history break, which no site can make
    /// while leadership is being handed over.
    /// </remarks>
    private bool IsUnreadyForHandover(FollowedTable table)
    {
        bool isReplicating = table.Following.State is Following.Types.State.Following or Following.Types.State.CatchingUp;
        if (!isReplicating || table.Following.Reason.Length > 0)
            return true;
        if (catalogue.Epoch != leadership.LatestEpoch)
            return true;
        return served.Snapshot.Find(table.Name) is { Group.Reader.Revision: > 0 } local && !leadership.IsInLatestEpoch(local);
    }

    private void ThrowIfLagging(FollowingResponse before)
    {
        if (served.Snapshot.FaultsAndDamage().Values.FirstOrDefault() is { } fault)
            throw ServerError.FailedPrecondition(
                $"the promotion was refused, because this site cannot serve all tables: {fault.Message}").ToException();
        // Refuse while a table lags, because after the handover all writes to it would wait until this site has caught up.
        if (before.Tables.FirstOrDefault(IsUnreadyForHandover) is { } lagging)
        {
            string subject = lagging.Name == LeaderSiteTables.CatalogueTableName ? "this site" : $"table '{lagging.Name}'";
            string reason = lagging.Following.Reason.Length > 0 ? $": {lagging.Following.Reason}" : "";
            throw ServerError.FailedPrecondition(
                $"the promotion was refused, because {subject} is not up to date with the leader site{reason}. "
                + "Try again when `regatta status` shows no lag. If the leader site is lost, use --force; "
                + "writes that only the leader site has are then discarded").ToException();
        }
    }

    private async Task SendRequestAsync(CallDeadline deadline)
    {
        AppointRequest request = new() { HistoryId = CommandProtoMapper.Id(catalogue.HistoryId), Node = registry.Self };
        long startedAt = time.GetTimestamp();
        for (int attempt = 1; ; attempt++)
        {
            int nodeCount = sites.LeaderSiteAddresses.Length;
            if (nodeCount == 0)
                throw ServerError.NotLeaderSite.ToException();
            try
            {
                await sites.RequestHandoverAsync(request, deadline);
                return;
            }
            catch (LeaderSiteException e)
                when (e.Failure == LeaderSiteFailure.Unreachable && (attempt < nodeCount || time.GetElapsedTime(startedAt) < SettleTimeout))
            {
                // The call might have gone to a former leader site. Give this node time to find the current one, and then retry.
                await Task.Delay(RetryDelay, time, deadline.Token);
            }
            catch (LeaderSiteException e)
            {
                string advice = e.Failure == LeaderSiteFailure.Refused
                    ? ""
                    : ". If the leader site is lost, use --force; writes that only the leader site has are then discarded";
                throw ServerError.FailedPrecondition(
                    $"the leader site did not confirm the promotion: {e.Message}. Run `regatta status` to see which site leads now{advice}")
                    .ToException();
            }
        }
    }
}
