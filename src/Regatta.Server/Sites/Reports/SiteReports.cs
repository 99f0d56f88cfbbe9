using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Lists the sites with their latest health reports. Routinely, a site receives only the reports of its downstream sites and of those on
/// its path to the leader site (see <c>SiteReporter</c>). It fetches the others when a client asks. Thread-safe.
/// </summary>
internal sealed class SiteReports(
    ServerOptions options, SiteLeadership leadership, LatestReports latest, PeerReports peers, UpstreamReports upstream,
    TablePositions positions, Readiness readiness, EpochGossip gossip, SitePlacements placements)
{
    private const int MostProblems = 10;

    private static readonly TimeSpan ClientPatience = TimeSpan.FromSeconds(1.5);

    /// <summary>Returns the site reports that this node has: its own site first, then the leader site, then the rest by name.</summary>
    public SitesResponse LocalWithPositions()
    {
        Dictionary<Guid, SiteReport> sites = latest.All();
        sites.TryAdd(leadership.Site, new SiteReport { Id = CommandMessages.Id(leadership.Site), Name = options.ClusterName });
        foreach (SiteNodeRecord silent in gossip.Listed().Where(node => !sites.ContainsKey(node.Site)))
            sites.Add(silent.Site, new SiteReport { Id = CommandMessages.Id(silent.Site), Name = silent.SiteName });

        // Use the latest epoch to tell which site leads. The reports can be wrong: after a failed leader site has been replaced, its last
        // report still says that it leads.
        if (leadership.Latest is { Number: > 0 } epoch)
        {
            foreach ((Guid id, SiteReport site) in sites)
                site.Leads = id == epoch.Site;
        }

        sites[leadership.Site].Leads = leadership.Leads;
        ILookup<string, SiteReport> named = sites.Values.ToLookup(static site => site.Name);
        SitesResponse reply = new() { Problems = { readiness.Reasons().Take(MostProblems) }, IsPartial = upstream.IsPartial };
        reply.Sites.AddRange(sites.Where(site => site.Key == leadership.Site
                || !(WasRebuilt(site.Value, named[site.Value.Name]) || placements.IsForgotten(site.Key, site.Value.Name)))
            .OrderByDescending(site => site.Key == leadership.Site).ThenByDescending(static site => site.Value.Leads)
            .ThenBy(static site => site.Value.Name, StringComparer.Ordinal)
            .Select(static site => site.Value));
        return reply;
    }

    /// <summary>
    /// Returns the site reports stored on this node, in the form that clients see. Removes the tables' revisions and hashes, and the
    /// feedback on releases, because they could reveal stored values.
    /// </summary>
    public SitesResponse Local()
    {
        SitesResponse all = LocalWithPositions();
        foreach (SiteReport site in all.Sites)
        {
            site.WantedTables.Clear();
            site.Positions.Clear();
            site.Feedback.Clear();
            site.Purges = null;
            site.Consent = null;
            site.Edition = 0;
        }

        return all;
    }

    /// <summary>Fetches the latest reports from other nodes, and returns all sites in the form that clients see.</summary>
    public async Task<SitesResponse> AllAsync(CancellationToken cancellationToken)
    {
        await FetchAsync(cancellationToken);
        return Local();
    }

    /// <summary>
    /// Fetches health reports from the upstream site and from this site's other nodes. Skips any node that does not answer in time.
    /// </summary>
    public Task FetchAsync(CancellationToken cancellationToken) => FetchAsync(ClientPatience, cancellationToken);

    /// <summary>Fetches health reports from the upstream site and from this site's other nodes.</summary>
    /// <param name="patience">How long to wait for the upstream site.</param>
    public Task FetchAsync(TimeSpan patience, CancellationToken cancellationToken) =>
        Task.WhenAll(peers.RefreshAsync(positions.JustWanted(), cancellationToken), upstream.RefreshAsync(patience, cancellationToken));

    /// <summary>
    /// Whether a site has stopped reporting, and a site with the same name has reported since. This happens when a site loses all its disks
    /// and comes back with a new id.
    /// </summary>
    private static bool WasRebuilt(SiteReport site, IEnumerable<SiteReport> namesakes) =>
        Diagnosis.IsSilent(site) && site.Name != ServerOptions.DefaultClusterName && namesakes.Any(other => Age(other) < Age(site));

    private static ulong Age(SiteReport site) => site.HasAgeMs ? site.AgeMs : ulong.MaxValue;
}
