using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Lists the sites with their latest health reports. Routinely, a site receives only the reports of its downstream sites and of those on
/// its path to the leader site (see <c>SiteHealthReporter</c>). It fetches the others when a client asks. Thread-safe.
/// </summary>
internal sealed class SiteHealthQueries(
    ServerOptions options, SiteLeadership leadership, HealthReportCache latest, PeerReportSync peers, UpstreamReportFetcher upstream,
    TablePositionTracker positions, NodeReadiness readiness, SiteNodeRegistry registry, SitePlacements placements)
{
    private const int MaxListedProblems = 10;

    private static readonly TimeSpan ClientQueryFetchTimeout = TimeSpan.FromSeconds(1.5);

    /// <summary>Returns the site reports that this node has: its own site first, then the leader site, then the rest by name.</summary>
    public SitesResponse ListWithPositions()
    {
        Dictionary<Guid, SiteReport> sites = latest.CopyAll();
        sites.TryAdd(leadership.SiteId, new SiteReport { Id = CommandProtoMapper.Id(leadership.SiteId), Name = options.ClusterName });
        foreach (SiteNodeRecord silent in registry.RegisteredNodes().Where(node => !sites.ContainsKey(node.Site)))
            sites.Add(silent.Site, new SiteReport { Id = CommandProtoMapper.Id(silent.Site), Name = silent.SiteName });

        // Use the latest epoch to tell which site leads. The reports can be wrong: after a failed leader site has been replaced, its last
        // report still says that it leads.
        if (leadership.LatestEpoch is { Number: > 0 } epoch)
        {
            foreach ((Guid id, SiteReport site) in sites)
                site.Leads = id == epoch.Site;
        }

        sites[leadership.SiteId].Leads = leadership.IsLeaderSite;
        ILookup<string, SiteReport> byName = sites.Values.ToLookup(static site => site.Name);
        SitesResponse reply = new() { IsPartial = upstream.IsSiteListPartial };
        reply.Problems.AddRange(readiness.GetNotReadyReasons().Take(MaxListedProblems).ToMessages());
        reply.Sites.AddRange(sites.Where(site => site.Key == leadership.SiteId
                || !(WasRebuilt(site.Value, byName[site.Value.Name]) || placements.IsForgotten(site.Key, site.Value.Name)))
            .OrderByDescending(site => site.Key == leadership.SiteId).ThenByDescending(static site => site.Value.Leads)
            .ThenBy(static site => site.Value.Name, StringComparer.Ordinal)
            .Select(static site => site.Value));
        return reply;
    }

    /// <summary>Returns the site reports stored on this node, in the form that clients see.</summary>
    public SitesResponse ListCached()
    {
        SitesResponse response = ListWithPositions();
        foreach (SiteReport site in response.Sites)
            RemoveInternalFields(site);
        return response;
    }

    /// <summary>
    /// Removes what only other sites may see. The tables' revisions and hashes, and the feedback on releases, could reveal stored values.
    /// </summary>
    public static void RemoveInternalFields(SiteReport site)
    {
        site.WantedTables.Clear();
        site.Positions.Clear();
        site.Feedback.Clear();
        site.Purges = null;
        site.Consent = null;
        site.Edition = 0;
    }

    /// <summary>Names the registered sites that a list leaves out as rebuilt. Such a site might only be cut off.</summary>
    public IEnumerable<string> RebuiltSiteWarnings(SitesResponse list) => registry.RegisteredNodes()
        .ExceptBy(list.Sites.Select(static site => site.Id), static node => CommandProtoMapper.Id(node.Site))
        .Where(node => !placements.IsForgotten(node.Site, node.SiteName) && list.Sites.Any(site => site.Name == node.SiteName))
        .Take(MaxListedProblems)
        .Select(static node => $"another site named '{node.SiteName}' is silent, and is not checked. If it still runs, rename it; "
            + $"if it was replaced, run `regatta site forget {node.Site:N} --force`");

    /// <summary>Fetches the latest reports from other nodes, and returns all sites in the form that clients see.</summary>
    public async Task<SitesResponse> ListAsync(CancellationToken cancellationToken)
    {
        await FetchAsync(cancellationToken);
        return ListCached();
    }

    /// <summary>
    /// Fetches health reports from the upstream site and from this site's other nodes. Skips any node that does not answer in time.
    /// </summary>
    public Task FetchAsync(CancellationToken cancellationToken) => RefreshReportsAsync(ClientQueryFetchTimeout, cancellationToken);

    public Task RefreshReportsAsync(TimeSpan timeout, CancellationToken cancellationToken) =>
        Task.WhenAll(
            peers.RefreshAsync(positions.RecentlyRequested(), cancellationToken), upstream.RefreshAsync(timeout, cancellationToken));

    /// <summary>
    /// Whether a site has stopped reporting, and a site with the same name has reported since. This happens when a site loses all its disks
    /// and comes back with a new id.
    /// </summary>
    private static bool WasRebuilt(SiteReport site, IEnumerable<SiteReport> sameName) =>
        HealthDiagnosis.IsSilent(site) && site.Name != ServerOptions.DefaultClusterName
        && sameName.Any(other => AgeMs(other) < AgeMs(site));

    private static ulong AgeMs(SiteReport site) => site.HasAgeMs ? site.AgeMs : ulong.MaxValue;
}
