using Google.Protobuf;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Cli.Health;

/// <param name="Depth">The number of relay sites between this site and the leader site.</param>
/// <param name="DownstreamCount">The number of sites that replicate through this site, directly or indirectly.</param>
internal sealed record SiteTreeRow(SiteStatusView Site, int Depth, int DownstreamCount);

/// <summary>
/// Arranges sites in a tree, each below the relay that it replicates from. Sites report their relays at different times, so they can appear
/// to replicate in a cycle. In that case, one edge of the cycle is ignored.
/// </summary>
internal sealed class SiteReplicationTree
{
    private readonly Dictionary<ByteString, SiteStatusView> _byId;
    private readonly Dictionary<SiteStatusView, SiteStatusView> _relayBySite = new(ReferenceEqualityComparer.Instance);
    private readonly Dictionary<ByteString, int> _downstreamCounts;

    public SiteReplicationTree(IReadOnlyList<SiteStatusView> sites)
    {
        _byId = sites.Where(static site => !site.Report.Id.IsEmpty).ToDictionary(static site => site.Report.Id);
        foreach (SiteStatusView site in sites)
        {
            if (GetUpstream(site) is { Report.Leads: false } relay && !GetPathToRoot(relay).Contains(site))
                _relayBySite.Add(site, relay);
        }

        _downstreamCounts = sites.SelectMany(site => GetPathToRoot(site).Skip(1)).CountBy(static relay => relay.Report.Id).ToDictionary();
    }

    public SiteStatusView? GetUpstream(SiteStatusView site) => site.Report.Leads ? null : _byId.GetValueOrDefault(site.Report.Upstream);

    /// <summary>
    /// Selects the most important sites and returns them in tree order, together with the relays that they replicate through.
    /// </summary>
    /// <remarks>
    /// The local site ranks highest, followed by the leader site, the sites with the worst problems, and relays. Sites whose relay has
    /// stopped reporting rank lowest. Each subtree is sorted by its highest-ranking site.
    /// </remarks>
    public SiteTreeRow[] SelectRows(IEnumerable<SiteStatusView> sites, int maxSites)
    {
        ILookup<SiteStatusView?, SiteStatusView> children = sites
            .OrderBy(site =>
                (!site.IsLocal, !site.Report.Leads, site.WorstFinding is < Kind.Unchecked ? (int)site.WorstFinding : int.MaxValue,
                    CountDownstream(site) == 0, GetUpstream(site) is { HasFreshReport: false }, site.WorstFinding is null))
            .Take(maxSites).SelectMany(GetPathToRoot).Distinct().ToLookup(site => _relayBySite.GetValueOrDefault(site));
        List<SiteTreeRow> lines = [];
        Stack<(SiteStatusView Site, int Depth)> stack = new(children[null].Reverse().Select(static site => (site, 0)));
        while (stack.TryPop(out var entry))
        {
            lines.Add(new SiteTreeRow(entry.Site, entry.Depth, CountDownstream(entry.Site)));
            foreach (SiteStatusView child in children[entry.Site].Reverse())
                stack.Push((child, entry.Depth + 1));
        }

        return [.. lines];
    }

    private int CountDownstream(SiteStatusView site) => _downstreamCounts.GetValueOrDefault(site.Report.Id);

    private IEnumerable<SiteStatusView> GetPathToRoot(SiteStatusView site)
    {
        for (SiteStatusView? next = site; next is not null; next = _relayBySite.GetValueOrDefault(next))
            yield return next;
    }
}
