namespace Regatta.Server.Sites.Gossip;

/// <summary>
/// The nodes that this node could gossip with. The methods pick a subset whose size does not grow with the number of sites.
/// </summary>
/// <param name="Peers">
/// The other nodes of this site. They are included because some nodes of a site might be cut off from all other sites.
/// </param>
/// <param name="Near">The configured upstreams, and the nodes of the former leader site.</param>
/// <param name="Promotable">
/// The nodes of the sites that have the right to be promoted. News of a promotion always starts at one of them.
/// </param>
/// <param name="Others">The nodes of all other sites.</param>
internal sealed record GossipPartners(
    IEnumerable<Uri> Upstream, IEnumerable<Uri> Peers, IEnumerable<Uri> Near, IEnumerable<Uri> Promotable, IEnumerable<Uri> Others)
{
    /// <summary>The partners of a routine round: at most 2.</summary>
    public Uri[] Few() => [.. Upstream.Take(1).Union(Pick(Others.Concat(Peers).Concat(Near), 1))];

    /// <summary>The partners of a round while the leader site may have changed: at most 16.</summary>
    public Uri[] Many() =>
        [.. Pick(Upstream, 2).Union(Pick(Peers, 4)).Union(Pick(Near, 5)).Union(Pick(Promotable, 3)).Union(Pick(Others, 2))];

    /// <summary>
    /// The partners to ask before a leader site accepts writes again: <see cref="Many"/> and up to 16 more, which covers a small fleet.
    /// </summary>
    public Uri[] Most() => [.. Many().Union(Promotable.Shuffle().Union(Others.Shuffle()).Take(16))];

    private static IEnumerable<Uri> Pick(IEnumerable<Uri> nodes, int count) => nodes.Shuffle().Take(count);
}
