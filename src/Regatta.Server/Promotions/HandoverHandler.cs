using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Promotions;

/// <summary>The leader site's side of a <see cref="HandoverRequester"/>. Thread-safe.</summary>
internal sealed class HandoverHandler(
    SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, SiteNodeRegistry registry, SitePlacements placements,
    PromotionRights rights, PromotionChecks checks, SuccessorReachabilityCheck successorCheck, CatalogueEpochWriter writer,
    CopyIdSurvey copyIds, NodeDirectory directory, TimeProvider time)
{
    /// <param name="node">A node of the successor site.</param>
    /// <param name="identity">See <see cref="Call.CallingSite"/>.</param>
    /// <exception cref="ServerException">
    /// This site is not the leader site, or other sites would be unable to follow the successor.
    /// </exception>
    /// <exception cref="InvalidDataException">The id of the site is malformed.</exception>
    public async Task HandOverAsync(SiteNode node, Caller? identity, CallDeadline deadline)
    {
        Guid successor = CommandProtoMapper.Id(node.Site);
        // This can take seconds, so it must come before the checks of this site's state.
        await successorCheck.ThrowIfUnreachableAsync(node, deadline.Token);
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        // Wait until this site has received all writes from the previous leader site, because it must pass them on to the next one.
        await ChangeWaiter.WaitUntilAsync(next => checks.AcceptsAllWrites(next) || !leadership.IsLeaderSite, time, deadline.Token);
        await RegisterCopyIdsAsync(deadline.Token);
        if (!leadership.IsLeaderSite)
            throw ServerError.NotLeaderSite.ToException();
        if (served.Snapshot.Faults.Values.FirstOrDefault() is { } fault)
            throw ServerError.FailedPrecondition(
                $"the promotion was refused, because a table is unavailable at the current leader site: {fault.Message}").ToException();
        // Refuse if this site would be allowed to keep only some tables as a follower. It would erase the other tables while the new leader
        // site still needs their last writes.
        if (placements.PlacementAsFollower is { } limit)
            throw ServerError.FailedPrecondition(
                "the promotion was refused: once it became a follower, "
                    + $"the current leader site would erase tables that the new leader site still needs, because {limit}. "
                    + $"First remove the limit with `regatta limit set site-tables '{limit.SitePattern}' unlimited`").ToException();
        // Register the new leader site's address before its epoch begins, so that every site that learns of the promotion can reach it.
        await registry.RegisterAsync(node, identity, claimedBy: null, deadline.Token);
        if (successor == leadership.SiteId || registry.AddressesOf(successor).IsEmpty)
            throw PromotionChecks.NoAddressError.ToException();
        // The successor can have lost its right during the waits above.
        if (rights.CheckPromoteRight(identity) is { } refusal)
            throw refusal.ToException();
        await writer.CommitHandoverAsync(successor, deadline);
    }

    // If the catalogue lacked an id, this site would take its new handover for a replayed one, and write no markers.
    private async Task RegisterCopyIdsAsync(CancellationToken cancellationToken)
    {
        if (directory.CopyId == 0)
            return;
        foreach ((long nodeId, ulong copyId) in await copyIds.TryCollectAsync(cancellationToken) ?? [])
            await registry.RegisterCopyIdAsync(nodeId, copyId, cancellationToken);
    }
}
