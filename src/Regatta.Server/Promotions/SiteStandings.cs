using Regatta.Core;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Promotions;

/// <summary>What a site's silence means for a forced promotion.</summary>
internal enum SiteStanding
{
    /// <summary>Nothing: the site is skipped, is not trusted, or cannot be promoted.</summary>
    Other,

    /// <summary>It is a loss, because <c>--wait-for</c> promises that the writes which a standby has survive.</summary>
    Standby,

    /// <summary>It is the reason for the promotion, and a loss only if that site is known to have more.</summary>
    OldLeader,
}

/// <summary>Tells the standbys and the old leader site from the other sites that a forced promotion asks. Thread-safe.</summary>
internal sealed class SiteStandings(
    TableCatalogue catalogue, SiteLeadership leadership, PromotionRights rights, AccessPolicyCache policies, UpstreamRoutes routes,
    ServerOptions options)
{
    /// <param name="nodes">The answers, without those that <paramref name="trust"/> rules out.</param>
    public InventoryResult[] Assign(InventoryResult[] nodes, PromotionSourceTrust trust)
    {
        SiteEpoch latest = nodes.Select(static node => CommandProtoMapper.FromProto(node.Response?.Catalogue.Epoch))
            .Append(leadership.LatestEpoch).Max();
        // A site that was recovered or rebuilt has a new id, and the records of its lost nodes remain. So sites are compared by name.
        string leaderName = catalogue.GetSiteName(latest.Number > 0 ? latest.Site : FindFirstLeaderSite());
        string ownName = SiteNodeRecord.GetDisplayName(leadership.SiteId, options.ClusterName);
        ILookup<Uri, SiteNodeRecord> byAddress = catalogue.ReadNodesOfAllSites().ToLookup(static node => new Uri(node.Address));
        return [.. nodes.Select(node => node with { Standing = StandingOf(node) })];

        SiteStanding StandingOf(InventoryResult node)
        {
            if (node.IsSkipped || trust.GetNameIfUntrusted(node.Address) is not null)
                return SiteStanding.Other;
            if (byAddress[node.Address].Any(record => record.Name == leaderName))
                return leadership.Current.ClaimsLeadership ? SiteStanding.Other : SiteStanding.OldLeader;
            bool isStandby = byAddress[node.Address].Any(record => record.Name != ownName && MayBePromoted(record));
            return isStandby ? SiteStanding.Standby : SiteStanding.Other;
        }
    }

    public bool MayBePromoted(SiteNodeRecord node) =>
        rights.MayLead(node) && policies.Policy.FindPlacement(SitePlacements.IdentityOf(node)) is null;

    /// <summary>Epoch 0 names no site. A leader site registers itself before any other site, so it has the oldest record.</summary>
    private Guid FindFirstLeaderSite()
    {
        if (leadership.Role != SiteRole.Recovered && routes.FirstLeaderSite is { } reported)
            return reported;
        List<(long Revision, SiteNodeRecord? Node)> records = catalogue.Read(static view => view.ReadPrefix(
            CatalogueKeys.SiteNodePrefix,
            static cursor => (cursor.Header.CreateRevision, CatalogueRecordCodec.TryDecodeSiteNode(cursor.Value))));
        return records.OrderBy(static record => record.Revision).FirstOrDefault().Node?.Site ?? Guid.Empty;
    }
}
