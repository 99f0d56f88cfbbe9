using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Promotions;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Repairs;

namespace Regatta.Server.Operations.Repairs;

/// <summary>Finds good copies of a damaged table outside this site. Thread-safe.</summary>
internal sealed class RepairSources(
    TableCatalogue catalogue, SiteLeadership leadership, SiteFollower follower, IRemoteSiteClient sites, TableRevisionInventory inventory,
    IGroupHost groups, IEnumerable<ITableCopySource> copySources, TimeProvider time)
{
    private const string RebuildAdvice = "; if it stays damaged on every node of this site although the upstream is reachable, "
        + "stop all nodes and start them with empty data directories (keep join/)";

    private static readonly TimeSpan CatalogueGateTimeout = TimeSpan.FromSeconds(10);

    /// <summary>Returns null if this site has no upstream that sends files.</summary>
    public RepairUpstream? GetUpstream(GroupSpec spec)
    {
        string name = spec.GroupId == CatalogueKeys.CatalogueGroupId ? LeaderSiteTables.CatalogueTableName : spec.Name;
        if (leadership.IsLeaderSite || !catalogue.UpstreamKind.SendsTableFiles)
            return null;
        return new RepairUpstream(
            _ => UpstreamSnapshotFetcher.CreateFetchCall(sites, name, spec.Incarnation, leadership.LatestEpoch),
            (state, token) => VerifyWithUpstreamAsync(name, state, token));
    }

    /// <summary>
    /// Returns the end of a sentence that says what an operator can do. At the leader site it names the best copies elsewhere. They may
    /// lack acknowledged writes, so only an operator may use them.
    /// </summary>
    public async Task<string> GetAdviceAsync(GroupSpec spec, CancellationToken cancellationToken)
    {
        if (!leadership.IsLeaderSite)
            return groups.PeerRpc.Nodes.Length > 1 ? RebuildAdvice : "";
        List<string> copies = [];
        if (await FindBestSiteAsync(spec, cancellationToken) is { } best)
            copies.Add($"site {best.Node!.Site} has revision {best.State.Revision}");
        copies.AddRange(copySources.Select(source => source.DescribeCopyOf(spec.Name)).OfType<string>());
        return "; nothing was discarded, and "
            + (copies.Count > 0 ? string.Join(", and ", copies) : "no trusted site or scheduled backup is known to have it");
    }

    private async Task<TableCopyInfo?> FindBestSiteAsync(GroupSpec spec, CancellationToken cancellationToken)
    {
        try
        {
            InventoryResult[] others = await inventory.QuerySitesAsync(alreadyQueried: [], request: new(), cancellationToken);
            return inventory.Compare(inventory.GetLocal(), others, trustedSites: []).NewestRemote(spec.Incarnation.Number);
        }
        catch (ServerException)
        {
            return null;
        }
    }

    /// <summary>Applies the rules of replication, so that a repair takes nothing that a puller would refuse.</summary>
    private async Task<long?> VerifyWithUpstreamAsync(string name, AppliedState state, CancellationToken cancellationToken)
    {
        FeedPosition next = new(state.Revision + 1, state.Incarnation, state.Chain)
        {
            FollowedEpoch = leadership.LatestEpoch,
            TableEpoch = state.Epoch,
        };
        PulledItem first = await sites.PullAsync(name, next, cancellationToken).FirstAsync(cancellationToken);
        // A table that began as a copy has no history from revision 0.
        if (first.Incarnation != state.Incarnation || (state.Revision > 0 && first.Item is FeedItem.Diverged or FeedItem.LeaderBehind))
            return null;
        long respondedAt = time.GetTimestamp();
        using TimeLimit limit = new(CatalogueGateTimeout, time, cancellationToken);
        while (name != LeaderSiteTables.CatalogueTableName && follower.PauseGate.GetPause(respondedAt) is { } hold)
        {
            await hold.Changed.WaitAsync(limit.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (limit.Token.IsCancellationRequested)
                throw new IOException("this site must first replicate the catalogue, which holds the access rules");
        }

        if (leadership.IsLeaderSite)
            throw new IOException("this site has become the leader site");
        if (!first.IsStaged)
            return 0;
        return first.CompactedRevision;
    }
}
