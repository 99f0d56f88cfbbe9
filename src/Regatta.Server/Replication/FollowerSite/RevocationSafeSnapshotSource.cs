using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Tables;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Fetches snapshots from the leader site, and keeps a catalogue snapshot from restoring tokens or rights that were revoked. See
/// <see cref="RevocationReplay"/>. Thread-safe.
/// </summary>
/// <remarks>
/// <para>
/// A new leader site might have missed revocations that this site knows of. This class sends them there before it fetches the catalogue,
/// and the leader site applies them if it trusts this site. If the node crashes midway, it still has the old catalogue and sends them
/// again.
/// </para>
/// <para>
/// This site's tables might also be at higher revisions than the new leader site's. This class therefore asks that site to jump past them
/// with a history break, so that it does not reuse those revisions for different writes.
/// </para>
/// </remarks>
internal sealed partial class RevocationSafeSnapshotSource(
    UpstreamSnapshotFetcher snapshots, IRemoteSiteClient sites, SiteLeadership leadership, ServedTables served, AccessPolicyCache access,
    ILogger<RevocationSafeSnapshotSource> logger) : ISnapshotSource
{
    public async Task<InstallCommand> DownloadAndStageAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken)
    {
        // Only the catalogue of a new leader site needs the extra steps below. Skip them if this site is itself taking over in a planned
        // promotion: it discards no changes, and the former leader site has stopped changing access rules.
        if (group.GroupId != CatalogueKeys.CatalogueGroupId || group.Reader.Epoch >= leadership.LatestEpoch
            || leadership.LatestEpoch.Site == leadership.SiteId)
            return await snapshots.DownloadAndStageAsync(group, table, incarnation, minRevision, cancellationToken);

        long localRevision = group.Reader.Revision;
        long revocationRevision = await SendRevocationsAsync(group.Reader, incarnation.History, cancellationToken);
        // If this site has writes that the new leader site lacks, history breaks must keep their revision numbers from being reused. It can
        // have such writes after a forced promotion, or if minRevision allows a snapshot that is no newer than our catalogue.
        if (minRevision <= localRevision || leadership.LatestEpoch.IsForced)
            await RequestHistoryBreaksAsync(cancellationToken);
        InstallCommand install =
            await snapshots.DownloadAndStageAsync(group, table, incarnation, Math.Max(minRevision, revocationRevision), cancellationToken);
        // Fail if the local catalogue changed during the fetch. The change might be a revocation, accepted by a node that has not heard of
        // the new leader site yet. Installing the snapshot would undo that revocation.
        if (group.Reader.Revision != localRevision)
            throw new IOException("this site's catalogue has changed meanwhile");
        return install;
    }

    /// <summary>
    /// Asks the leader site for a history break in each table, so that it never reuses a revision number that this site has seen.
    /// </summary>
    /// <remarks>
    /// Call this before replacing the catalogue, while the local revisions can still be read. The replacement drops the local copy of any
    /// table that was restored or recreated at only one of the two sites.
    /// </remarks>
    private async Task RequestHistoryBreaksAsync(CancellationToken cancellationToken)
    {
        foreach (ServedTable table in served.Snapshot.Tables.Where(static table => table.IsInitialSyncDone))
        {
            long revision = table.Group.Reader.Revision;
            // Skip a table that already follows the new leader site. Also skip one whose revisions have simply counted up from 0: a
            // recreated table would start far above them, at a revision derived from the clock.
            if (leadership.IsInLatestEpoch(table) || table is { FirstRevision: 0, Group.Reader.Break.Revision: 0 })
                continue;
            try
            {
                await sites.RequestHistoryBreakAsync(table.Name, table.Incarnation.History, revision, cancellationToken);
            }
            catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.NoTable)
            {
                // The leader site has no such table, so no history break is needed. If it creates the table later, it derives the first
                // revision from the current time, which gives a higher number than any that this site has seen.
            }
        }
    }

    /// <summary>Tells the leader site which tokens and rights were revoked in this site's catalogue.</summary>
    /// <returns>A revision of the leader site's catalogue that includes those revocations, or 0 if no request was needed.</returns>
    private async Task<long> SendRevocationsAsync(ITableReader catalogue, Guid history, CancellationToken cancellationToken)
    {
        RevokeRequest request = new() { HistoryId = CommandProtoMapper.Id(history), Revocations = { RevocationReplay.ReadAll(catalogue) } };
        bool hasRules = !access.Policy.Rules.IsEmpty;
        if (request.Revocations.Count == 0 && !hasRules)
            return 0;
        RevokeResponse reply = await sites.SendRevocationsAsync(request, cancellationToken);
        if (reply.Ignored > 0)
            LogIgnored(reply.Ignored);

        // Refuse the leader site's catalogue if it has no access rules and ours does. Installing it would give everyone access to this
        // site.
        if (hasRules && reply.HasNoRules)
        {
            throw new IOException(
                "the leader site has no access rules, so this site keeps its own rather than become open to everybody; add rules there "
                + "with `regatta access grant`");
        }

        return (long)reply.Revision;
    }

    [LoggerMessage(LogLevel.Warning,
        "Revocations lost in a recovery: {Count}. The leader site does not accept them from this site; check `regatta access list` there, "
            + "and revoke again")]
    private partial void LogIgnored(uint count);
}
