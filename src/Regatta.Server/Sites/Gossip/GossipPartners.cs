namespace Regatta.Server.Sites.Gossip;

/// <summary>The nodes that this one could gossip with, and a choice of them whose size does not grow with the fleet.</summary>
/// <param name="Peers">The other nodes of this site: this one may be cut off from all other sites, or they may be.</param>
/// <param name="Near">The configured upstreams, and the nodes of the former leader site.</param>
/// <param name="Promotable">The nodes of the sites that may lead. A new epoch begins at one of them.</param>
/// <param name="Others">The nodes of all other sites.</param>
internal sealed record GossipPartners(
    IEnumerable<Uri> Upstream, IEnumerable<Uri> Peers, IEnumerable<Uri> Near, IEnumerable<Uri> Promotable, IEnumerable<Uri> Others)
{
    /// <summary>While all is well: at most 2.</summary>
    public Uri[] Few() => [.. Upstream.Take(1).Union(Pick(Others.Concat(Peers).Concat(Near), 1))];

    /// <summary>While there may be news: at most 16.</summary>
    public Uri[] Many() =>
        [.. Pick(Upstream, 2).Union(Pick(Peers, 4)).Union(Pick(Near, 5)).Union(Pick(Promotable, 3)).Union(Pick(Others, 2))];

    /// <summary>Before a leader site accepts writes again: at most 16 more, so that a small fleet is asked completely.</summary>
    public Uri[] Most() => [.. Many().Union(Promotable.Shuffle().Union(Others.Shuffle()).Take(16))];

    private static IEnumerable<Uri> Pick(IEnumerable<Uri> nodes, int count) => nodes.Shuffle().Take(count);
}
