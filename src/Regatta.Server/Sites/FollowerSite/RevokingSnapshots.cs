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
/// Fetches snapshots from the leader site. Before fetching the catalogue of a new leader site, it has that site apply this site's
/// <see cref="Revocations"/>, so that a trusted site never again accepts a token that it knew was revoked. After a crash, the old catalogue
/// is still in place and the revocations are sent again. It also asks the leader site to jump past this site's revisions (history breaks).
/// Thread-safe.
/// </summary>
internal sealed partial class RevokingSnapshots(
    LeaderSiteSnapshots snapshots, IRemoteSites sites, SiteLeadership leadership, ServedTables served, AccessControl access,
    ILogger<RevokingSnapshots> logger) : ISnapshotSource
{
    public async Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken)
    {
        // Only the catalogue of a new leader site needs the extra steps. The successor in a planned handover skips them too: it discards
        // nothing, and the former leader site no longer changes rules.
        if (group.GroupId != CatalogueKeys.CatalogueGroup || group.Reader.Epoch >= leadership.Latest
            || leadership.Latest.Site == leadership.Site)
            return await snapshots.StageAsync(group, table, incarnation, leastRevision, cancellationToken);

        long read = group.Reader.Revision;
        long repeated = await SendAsync(group.Reader, incarnation.History, cancellationToken);
        // History breaks are needed only if local changes might be discarded: the snapshot need not be newer than our catalogue, or the
        // promotion was forced.
        if (leastRevision <= read || leadership.Latest.IsForced)
            await AskForBreaksAsync(cancellationToken);
        InstallCommand install =
            await snapshots.StageAsync(group, table, incarnation, Math.Max(leastRevision, repeated), cancellationToken);
        // Fail if the catalogue has changed: a node that has not heard of the new leader site might have accepted another revocation.
        return group.Reader.Revision == read ? install : throw new IOException("this site's catalogue has changed meanwhile");
    }

    /// <summary>
    /// Asks the leader site for history breaks above this site's revisions. Replacing the catalogue drops the tables that only one of the
    /// sites has restored or recreated. Their revisions may be the higher ones, and must not be reused.
    /// </summary>
    private async Task AskForBreaksAsync(CancellationToken cancellationToken)
    {
        foreach (ServedTable table in served.Snapshot.Tables.Where(static table => table.HasArrived))
        {
            long revision = table.Group.Reader.Revision;
            // Skip tables that already follow the new leader site, and tables whose revisions have never jumped.
            if (leadership.IsCurrent(table) || table is { First: 0, Group.Reader.Break.Revision: 0 })
                continue;
            try
            {
                await sites.BreakAsync(table.Name, table.Incarnation.History, revision, cancellationToken);
            }
            catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.NoTable)
            {
                // If the leader site creates the table later, it starts at a higher, clock-based revision.
            }
        }
    }

    /// <returns>A revision of the leader site's catalogue that has the revocations.</returns>
    private async Task<long> SendAsync(ITableReader catalogue, Guid history, CancellationToken cancellationToken)
    {
        RevokeRequest request = new() { HistoryId = CommandMessages.Id(history), Revocations = { Revocations.Of(catalogue) } };
        bool hasRules = !access.Policy.Rules.IsEmpty;
        if (request.Revocations.Count == 0 && !hasRules)
            return 0;
        RevokeResponse reply = await sites.RevokeAsync(request, cancellationToken);
        if (reply.Ignored > 0)
            LogIgnored(reply.Ignored);

        // Never replace a catalogue with rules by one without: that would open this site to everybody.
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
