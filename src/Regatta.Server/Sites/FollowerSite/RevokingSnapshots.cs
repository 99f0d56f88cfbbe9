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
/// Fetches snapshots from the leader site, but the catalogue of a new leader site only after that site has repeated this site's
/// <see cref="Revocations"/>. So a trusted site never accepts a token again that it knew as revoked. After a crash it still has its own
/// catalogue, and sends them again. Before that it also gets history breaks above this site's revisions. Thread-safe.
/// </summary>
internal sealed partial class RevokingSnapshots(
    LeaderSiteSnapshots snapshots, IRemoteSites sites, SiteLeadership leadership, ServedTables served, AccessControl access,
    ILogger<RevokingSnapshots> logger) : ISnapshotSource
{
    public async Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken)
    {
        // The successor in a planned handover gives up nothing, and the site that it pulls from changes no rules any more.
        if (group.GroupId != CatalogueKeys.CatalogueGroup || group.Reader.Epoch >= leadership.Latest
            || leadership.Latest.Site == leadership.Site)
            return await snapshots.StageAsync(group, table, incarnation, leastRevision, cancellationToken);

        long read = group.Reader.Revision;
        long repeated = await SendAsync(group.Reader, incarnation.History, cancellationToken);
        // Only a catalogue that is given up may be replaced by an older one.
        if (leastRevision <= read || leadership.Latest.IsForced)
            await AskForBreaksAsync(cancellationToken);
        InstallCommand install =
            await snapshots.StageAsync(group, table, incarnation, Math.Max(leastRevision, repeated), cancellationToken);
        // A node of this site that has not heard of the new leader site yet may still accept a revocation.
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
            // A current table follows the new leader site already.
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
                "the leader site has no access rules, so this site keeps its own; add rules there with `regatta access grant`")
            : (long)reply.Revision;
    }

    [LoggerMessage(LogLevel.Warning,
        "Revocations lost in a recovery: {Count}. The leader site does not accept them from this site; check `regatta access list` there, "
            + "and revoke again")]
    private partial void LogIgnored(uint count);
}
