namespace Regatta.Server.Promotions.Gossip;

/// <summary>
/// The nodes that this node could gossip with. The methods pick a subset whose size does not grow with the number of sites.
/// </summary>
/// <param name="Peers">
/// The other nodes of this site. They are included because some nodes of a site might be cut off from all other sites.
/// </param>
/// <param name="ConfiguredAndFormerLeaders">The configured upstreams, and the nodes of the former leader site.</param>
/// <param name="PromotableNodes">
/// The nodes of the sites that have the right to be promoted. News of a promotion always starts at one of them.
/// </param>
/// <param name="Others">The nodes of all other sites.</param>
internal sealed record GossipPartners(
    IEnumerable<Uri> Upstream, IEnumerable<Uri> Peers, IEnumerable<Uri> ConfiguredAndFormerLeaders, IEnumerable<Uri> PromotableNodes,
    IEnumerable<Uri> Others)
{
    /// <summary>Picks up to 2 nodes for a routine gossip round.</summary>
    public Uri[] PickRoutine() => [.. Upstream.Take(1).Union(Pick(Others.Concat(Peers).Concat(ConfiguredAndFormerLeaders), 1))];

    /// <summary>Picks up to 16 nodes to gossip with. Used when the leader site might have changed.</summary>
    public Uri[] PickUrgent() =>
        [.. Pick(Upstream, 2).Union(Pick(Peers, 4)).Union(Pick(ConfiguredAndFormerLeaders, 5)).Union(Pick(PromotableNodes, 3))
            .Union(Pick(Others, 2))];

    /// <summary>
    /// Picks the nodes that a leader site contacts before it resumes writes, to find out whether it was replaced. Returns those from
    /// <see cref="PickUrgent"/> plus up to 16 more, which is every node in a small deployment.
    /// </summary>
    public Uri[] PickForLeaderSiteCheck() => [.. PickUrgent().Union(PromotableNodes.Shuffle().Union(Others.Shuffle()).Take(16))];

    private static IEnumerable<Uri> Pick(IEnumerable<Uri> nodes, int count) => nodes.Shuffle().Take(count);
}
