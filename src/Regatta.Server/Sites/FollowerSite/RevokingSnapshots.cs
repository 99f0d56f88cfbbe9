using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Fetches snapshots from the leader site, and keeps a catalogue snapshot from restoring tokens or rights that were revoked. See
/// <see cref="Revocations"/>. Thread-safe.
/// </summary>
/// <remarks>
/// <para>
/// A new leader site might have missed revocations that this site knows of. This class sends them there before it fetches the catalogue,
/// and the leader site applies them if it trusts this site. If the node crashes midway, it still has the old catalogue and sends them
/// again.
/// </para>
/// <para>This class also asks the leader site for history breaks, so that this site's revision numbers are not reused.</para>
/// </remarks>
internal sealed partial class RevokingSnapshots(
    LeaderSiteSnapshots snapshots, IRemoteSites sites, SiteLeadership leadership, ServedTables served, AccessControl access,
    ILogger<RevokingSnapshots> logger) : ISnapshotSource
{
    public async Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken)
    {
        // Just fetch the snapshot, unless it is the catalogue of a new leader site. The extra steps below are also unnecessary during this
        // site's own planned promotion: it discards nothing, and the former leader site no longer changes access rules.
        if (group.GroupId != CatalogueKeys.CatalogueGroup || group.Reader.Epoch >= leadership.Latest
            || leadership.Latest.Site == leadership.Site)
            return await snapshots.StageAsync(group, table, incarnation, leastRevision, cancellationToken);

        long read = group.Reader.Revision;
        long repeated = await SendAsync(group.Reader, incarnation.History, cancellationToken);
        // Ask for history breaks only if this site might lose changes. That can happen after a forced promotion, or if the caller accepts a
        // snapshot that is no newer than the local catalogue.
        if (leastRevision <= read || leadership.Latest.IsForced)
            await AskForBreaksAsync(cancellationToken);
        InstallCommand install =
            await snapshots.StageAsync(group, table, incarnation, Math.Max(leastRevision, repeated), cancellationToken);
        // Fail if the local catalogue changed during the fetch, because the snapshot could then undo a revocation. A node that has not
        // heard of the new leader site might have accepted one in the meantime.
        return group.Reader.Revision == read ? install : throw new IOException("this site's catalogue has changed meanwhile");
    }

    /// <summary>
    /// Asks the leader site for a history break in each table, so that it never reuses a revision number that this site has seen.
    /// </summary>
    /// <remarks>
    /// Call this before replacing the catalogue. If a table was restored or recreated at only one of the two sites, the new catalogue drops
    /// the local copy, which might have the higher revisions.
    /// </remarks>
    private async Task AskForBreaksAsync(CancellationToken cancellationToken)
    {
        foreach (ServedTable table in served.Snapshot.Tables.Where(static table => table.HasArrived))
        {
            long revision = table.Group.Reader.Revision;
            // Skip a table if it already follows the new leader site, or if it started at revision 0 and has never had a history break.
            if (leadership.IsCurrent(table) || table is { First: 0, Group.Reader.Break.Revision: 0 })
                continue;
            try
            {
                await sites.BreakAsync(table.Name, table.Incarnation.History, revision, cancellationToken);
            }
            catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.NoTable)
            {
                // The leader site has no such table, so no history break is needed. If it creates the table later, the first revision is
                // derived from the clock and so is higher than ours.
            }
        }
    }

    /// <summary>Tells the leader site which tokens and rights were revoked in this site's catalogue.</summary>
    /// <returns>A revision of the leader site's catalogue that includes those revocations, or 0 if no request was needed.</returns>
    private async Task<long> SendAsync(ITableReader catalogue, Guid history, CancellationToken cancellationToken)
    {
        RevokeRequest request = new() { HistoryId = CommandMessages.Id(history), Revocations = { Revocations.Of(catalogue) } };
        bool hasRules = !access.Policy.Rules.IsEmpty;
        if (request.Revocations.Count == 0 && !hasRules)
            return 0;
        RevokeResponse reply = await sites.RevokeAsync(request, cancellationToken);
        if (reply.Ignored > 0)
            LogIgnored(reply.Ignored);

        // Refuse the leader site's catalogue if it has no access rules and ours does. Installing it would give everyone access to this
        // site.
        return hasRules && reply.HasNoRules
            ? throw new IOException(
                "the leader site has no access rules, so this site keeps its own rather than become open to everybody; add rules there "
                + "with `regatta access grant`")
            : (long)reply.Revision;
    }

    [LoggerMessage(LogLevel.Warning,
        "Revocations lost in a recovery: {Count}. The leader site does not accept them from this site; check `regatta access list` there, "
            + "and revoke again")]
    private partial void LogIgnored(uint count);
}
