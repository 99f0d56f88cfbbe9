using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>A source that this node could pull changes from: either the leader site or one node of a relay.</summary>
/// <param name="Relay">The relay site, or null for a direct route to the leader site.</param>
/// <param name="Rank">The index of the site's first address in the <c>replication.leader-address</c> list.</param>
internal sealed record UpstreamRoute(NamedSite? Relay, ImmutableArray<Uri> Addresses, int Rank);

/// <summary>
/// Keeps this node's connections pointed at the leader site and at the upstream that <c>UpstreamSelector</c> has chosen. To do so, it
/// tracks the leader site's addresses, and which site answers at each address in <c>replication.leader-address</c>. Thread-safe.
/// </summary>
internal sealed class UpstreamRoutes(
    SiteLeadership leadership, TableCatalogue catalogue, EpochGossip gossip, IRemoteSites sites, ServerOptions options)
{
    private const int MostInformants = 3;

    private readonly Lock _gate = new();
    private readonly ImmutableArray<Uri> _configured = [.. options.ReplicationLeaderAddress.Distinct()];

    /// <summary>The site that has answered at each configured address. A null value stands for the leader site.</summary>
    private volatile ImmutableDictionary<Uri, NamedSite?> _known = ImmutableDictionary<Uri, NamedSite?>.Empty;
    private Guid? _founder;

    /// <summary>
    /// Whether upstream addresses are configured. If not, this site started as the leader site, and pulls only from later leader sites.
    /// </summary>
    public bool IsConfigured => !_configured.IsEmpty;

    /// <summary>
    /// Whether this node is allowed to pull from a relay. False if no upstream is configured, or if this site leads, is being promoted, or
    /// follows Go Regatta.
    /// </summary>
    public bool MayUseRelays => IsConfigured && !catalogue.FollowsGoRegatta && leadership.Latest.Site != leadership.Site;

    /// <summary>Whether this node still has to choose an upstream. It pulls nothing until then.</summary>
    public bool MustChoose => !leadership.Upstream.IsChosen && MayUseRelays;

    /// <summary>Configured addresses that have not answered yet.</summary>
    public IEnumerable<Uri> Unidentified => _configured.Where(address => !_known.ContainsKey(address));

    /// <summary>The id of the original leader site, or null if no upstream has reported it yet.</summary>
    public Guid? Founder
    {
        get
        {
            lock (_gate)
                return _configured.IsEmpty ? leadership.Site : _founder;
        }
    }

    /// <summary>
    /// The index of the first configured upstream address that is known to belong to the leader site. If there is none, this is the number
    /// of addresses, so that the leader site ranks last.
    /// </summary>
    public int LeaderSiteRank => _configured.TakeWhile(address => !_known.ContainsKey(address) || RelayAt(address) is not null).Count();

    /// <summary>
    /// Returns a route for each configured relay node. To spread the load, each follower node orders a relay's nodes differently.
    /// </summary>
    public UpstreamRoute[] Relays()
    {
        long turn = options.RaftNodeId + (uint)leadership.Site.GetHashCode();
        return [.. _configured.GroupBy(RelayAt).Where(static site => site.Key is not null).SelectMany(site =>
            site.Select((_, index) =>
                new UpstreamRoute(site.Key, [site.ElementAt((int)((index + turn) % site.Count()))], _configured.IndexOf(site.First()))))];
    }

    /// <summary>
    /// Picks a few trusted nodes to ask for the id of the original leader site (<see cref="Founder"/>). The configured relays normally
    /// report this id, but they might be down or have forgotten it in a restart.
    /// </summary>
    /// <returns>An empty list if there is no need to ask, or if no configured address belongs to a known site.</returns>
    public IEnumerable<Uri> Informants() => Founder is null && leadership.Latest.Number == 0 && MayUseRelays
        && (Relays().Length > 0 || gossip.Known().Any(node => _configured.Contains(new Uri(node.Address))))
        ? gossip.TrustedAddresses().Except(_configured).Shuffle().Take(MostInformants)
        : [];

    /// <summary>
    /// Returns the addresses of the leader site's nodes, or an empty array if they are unknown. After this site's own planned promotion,
    /// returns the addresses of the former leader site instead.
    /// </summary>
    public ImmutableArray<Uri> LeaderAddresses()
    {
        // Include the addresses learned through gossip. The local catalogue is not enough: if the leader site has moved, this node needs
        // the new addresses before it can replicate the catalogue that lists them.
        if (leadership.Current is { Source: { } source } state)
            return [.. gossip.AddressesOf(source).Union(source == state.Latest.Site ? state.ToldAddresses : [])];
        if (_configured.IsEmpty)
            return [];
        return LeaderSiteRank == _configured.Length && Founder is { } founder
            && gossip.AddressesOf(founder) is { IsEmpty: false } registered
            ? registered
            : [.. _configured.Where(address => RelayAt(address) is null)];
    }

    /// <summary>
    /// Records what the node at an address has reported: its own site, and the id of the deployment's first leader site (<c>founder</c>).
    /// </summary>
    /// <param name="site">
    /// The node's site. Null if that site was started as the leader site, or runs a version without relay support.
    /// </param>
    public void Learn(Uri address, NamedSite? site, Guid? founder)
    {
        lock (_gate)
        {
            _founder = founder ?? _founder;
            if (!_configured.Contains(address))
                return;
            NamedSite? before = RelayAt(address);
            _known = _known.SetItem(address, site);
            if (RelayAt(address) != before && sites.UpstreamAddresses.Contains(address))
                Abandon();
        }
    }

    /// <summary>Stops pulling until the next <see cref="Use"/>.</summary>
    public void Abandon()
    {
        lock (_gate)
            leadership.Report(new SiteEvent.Abandon());
    }

    /// <summary>Sets this node's upstream, and redirects its connections there.</summary>
    /// <param name="route">The route to pull from, or null to pull directly from the leader site.</param>
    /// <param name="leaderNode">The node of the leader site to try first, or null for any.</param>
    public void Use(UpstreamRoute? route, Uri? leaderNode = null)
    {
        lock (_gate)
        {
            // List only the chosen node at first. That ends the streams to the relay's other nodes, which would otherwise stay in use.
            if (route is { Relay: not null })
                sites.RedirectUpstream(route.Addresses, first: 0);
            Point(route);
            Connect(leaderNode);
        }
    }

    /// <summary>Redirects this node's connections after the epoch or a site's addresses have changed.</summary>
    /// <returns>The epoch that this node can now follow, or null if it has no upstream.</returns>
    public SiteEpoch? Connect(Uri? leaderNode = null)
    {
        lock (_gate)
        {
            SiteState state = leadership.Current;
            SiteEpoch latest = state.Latest;
            // If our configured upstream was the leader site and has handed that role over, keep pulling from it as a relay. This cannot
            // create a replication cycle, because it now follows the new leader site.
            if (state.HasUpstreamHandedOver && MayUseRelays && Relays().FirstOrDefault(route => route.Relay!.Id == latest.By) is { } former)
                Point(former);
            ImmutableArray<Uri> leader = state.Source == state.Site ? [] : LeaderAddresses();
            bool isNew = !leader.SequenceEqual(sites.LeaderAddresses);
            if (isNew && !leader.IsEmpty)
                sites.RedirectLeaderSite(leader);
            if (isNew)
                leadership.ReachDoubted.Raise();
            // The Follow event can make this node stop using its relay, so report it only after RedirectLeaderSite above. Before the
            // redirect, calls to the leader site might still have to go through the relay.
            leadership.Report(new SiteEvent.Follow(latest, KnowsLeaderSite: !leader.IsEmpty, MayUseRelays));
            // Without the leader site's addresses, this node can still pull in two cases. Either it uses a relay, or its site is taking
            // over in a planned handover and is already connected to the former leader site.
            if (leader.IsEmpty)
                return leadership.Upstream.Relay is not null || (latest.Site == leadership.Site && !latest.IsForced) ? latest : null;
            if (MustChoose)
                return null;
            if (leadership.Upstream.Relay is null && !leader.SequenceEqual(sites.UpstreamAddresses))
            {
                int preferred = leaderNode is null ? -1 : leader.IndexOf(leaderNode);
                sites.RedirectUpstream(leader, preferred < 0 ? (int)options.RaftNodeId : preferred);
            }

            return latest;
        }
    }

    private void Point(UpstreamRoute? route)
    {
        // Also list the relay's other nodes, as fallbacks in case the chosen node fails.
        if (route is { Relay: { } relay })
            sites.RedirectUpstream([.. route.Addresses.Union(_configured.Where(address => RelayAt(address) == relay))], first: 0);
        leadership.Report(new SiteEvent.Choose(route?.Relay));
    }

    private NamedSite? RelayAt(Uri address) =>
        _known.GetValueOrDefault(address) is { } site && site.Id != leadership.Latest.Site ? site : null;
}
