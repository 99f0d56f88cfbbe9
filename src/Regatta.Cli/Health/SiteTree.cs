using Google.Protobuf;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Cli.Health;

/// <summary>One row of the printed replication tree: a site and its position in the tree.</summary>
/// <param name="Depth">The number of relay sites between this site and the leader site.</param>
/// <param name="Below">The number of sites that replicate through this site, directly or indirectly.</param>
internal sealed record SiteLine(SiteView Site, int Depth, int Below);

/// <summary>
/// Arranges sites in a tree, each below the relay that it replicates from. Sites report their relays at different times, so they can appear
/// to replicate in a cycle. In that case, one edge of the cycle is ignored.
/// </summary>
internal sealed class SiteTree
{
    private readonly Dictionary<ByteString, SiteView> _byId;
    private readonly Dictionary<SiteView, SiteView> _relayOf = new(ReferenceEqualityComparer.Instance);
    private readonly Dictionary<ByteString, int> _below;

    public SiteTree(IReadOnlyList<SiteView> sites)
    {
        _byId = sites.Where(static site => !site.Report.Id.IsEmpty).ToDictionary(static site => site.Report.Id);
        foreach (SiteView site in sites)
        {
            if (UpstreamOf(site) is { Report.Leads: false } relay && !PathFrom(relay).Contains(site))
                _relayOf.Add(site, relay);
        }

        _below = sites.SelectMany(site => PathFrom(site).Skip(1)).CountBy(static relay => relay.Report.Id).ToDictionary();
    }

    public SiteView? UpstreamOf(SiteView site) => site.Report.Leads ? null : _byId.GetValueOrDefault(site.Report.Upstream);

    /// <summary>
    /// Selects the most important sites and returns them in tree order, together with the relays that they replicate through.
    /// </summary>
    /// <remarks>
    /// The local site ranks highest, followed by the leader site, the sites with the worst problems, and relays. Sites whose relay has
    /// stopped reporting rank lowest. Each subtree is sorted by its highest-ranking site.
    /// </remarks>
    public SiteLine[] Lines(IEnumerable<SiteView> sites, int most)
    {
        ILookup<SiteView?, SiteView> children = sites
            .OrderBy(site => (!site.IsHere, !site.Report.Leads, site.Worst is < Kind.Unchecked ? (int)site.Worst : int.MaxValue,
                Below(site) == 0, UpstreamOf(site) is { IsCurrent: false }, site.Worst is null))
            .Take(most).SelectMany(PathFrom).Distinct().ToLookup(site => _relayOf.GetValueOrDefault(site));
        List<SiteLine> lines = [];
        Stack<(SiteView Site, int Depth)> next = new(children[null].Reverse().Select(static site => (site, 0)));
        while (next.TryPop(out var one))
        {
            lines.Add(new SiteLine(one.Site, one.Depth, Below(one.Site)));
            foreach (SiteView child in children[one.Site].Reverse())
                next.Push((child, one.Depth + 1));
        }

        return [.. lines];
    }

    private int Below(SiteView site) => _below.GetValueOrDefault(site.Report.Id);

    private IEnumerable<SiteView> PathFrom(SiteView site)
    {
        for (SiteView? next = site; next is not null; next = _relayOf.GetValueOrDefault(next))
            yield return next;
    }
}
