using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>A source that this node could pull changes from: either the leader site or one node of a relay.</summary>
/// <param name="Relay">The relay site, or null for a direct route to the leader site.</param>
/// <param name="PreferenceRank">The index of the site's first address in the <c>replication.leader-address</c> list.</param>
internal sealed record UpstreamRoute(NamedSite? Relay, ImmutableArray<Uri> Addresses, int PreferenceRank);

/// <summary>
/// Keeps this node's connections pointed at the leader site and at the upstream that <c>UpstreamSelector</c> has chosen. To do so, it
/// tracks the leader site's addresses, and which site answers at each address in <c>replication.leader-address</c>. Thread-safe.
/// </summary>
internal sealed class UpstreamRoutes(
    SiteLeadership leadership, TableCatalogue catalogue, EpochGossip gossip, SiteNodeRegistry registry, IRemoteSiteClient sites,
    ServerOptions options)
{
    private const int MaxDiscoveryNodes = 3;

    private readonly Lock _gate = new();
    private readonly ImmutableArray<Uri> _configuredAddresses = [.. options.ReplicationLeaderAddress.Distinct()];

    /// <summary>The site that has answered at each configured address. A null value stands for the leader site.</summary>
    private volatile ImmutableDictionary<Uri, NamedSite?> _sitesByAddress = ImmutableDictionary<Uri, NamedSite?>.Empty;
    private Guid? _firstLeaderSite;

    /// <summary>
    /// Whether upstream addresses are configured. If not, this site started as the leader site, and pulls only from later leader sites.
    /// </summary>
    public bool IsConfigured => !_configuredAddresses.IsEmpty;

    /// <summary>
    /// Whether this node is allowed to pull from a relay. False if no upstream is configured, or if this site leads, is being promoted, or
    /// follows a leader site that cannot be relayed.
    /// </summary>
    public bool MayUseRelays => IsConfigured && catalogue.UpstreamKind.CanBeRelayed && leadership.LatestEpoch.Site != leadership.SiteId;

    /// <summary>The node pulls nothing until it has chosen an upstream.</summary>
    public bool NeedsUpstream => !leadership.Upstream.IsChosen && MayUseRelays;

    /// <summary>Configured addresses that have not answered yet.</summary>
    public IEnumerable<Uri> UnidentifiedAddresses => _configuredAddresses.Where(address => !_sitesByAddress.ContainsKey(address));

    /// <summary>The id of the original leader site, or null if no upstream has reported it yet.</summary>
    public Guid? FirstLeaderSite
    {
        get
        {
            lock (_gate)
                return _configuredAddresses.IsEmpty ? leadership.SiteId : _firstLeaderSite;
        }
    }

    /// <summary>
    /// The index of the first configured upstream address that is known to belong to the leader site. If there is none, this is the number
    /// of addresses, so that the leader site ranks last.
    /// </summary>
    public int LeaderSiteRank =>
        _configuredAddresses.TakeWhile(address => !_sitesByAddress.ContainsKey(address) || RelayAt(address) is not null).Count();

    /// <summary>
    /// Returns a route for each configured relay node. To spread the load, each follower node orders a relay's nodes differently.
    /// </summary>
    public UpstreamRoute[] RelayRoutes()
    {
        long offset = options.RaftNodeId + (uint)leadership.SiteId.GetHashCode();
        return [.. _configuredAddresses.GroupBy(RelayAt).Where(static site => site.Key is not null).SelectMany(site =>
            site.Select((_, index) =>
                new UpstreamRoute(
                    site.Key, [site.ElementAt((int)((index + offset) % site.Count()))], _configuredAddresses.IndexOf(site.First()))))];
    }

    /// <summary>Returns the nodes of the leader site and of all relays, unless this site leads.</summary>
    public Uri[] PossibleUpstreamNodes()
    {
        if (leadership.LatestEpoch.Site == leadership.SiteId || leadership.IsLeaderSite)
            return [];
        return [.. _configuredAddresses.Where(address => RelayAt(address) is not null).Union(LeaderAddresses())];
    }

    /// <summary>
    /// Picks a few trusted nodes to ask for the id of the original leader site (<see cref="FirstLeaderSite"/>). The configured relays
    /// normally report this id, but they might be down or have forgotten it in a restart.
    /// </summary>
    /// <returns>An empty list if there is no need to ask, or if no configured address belongs to a known site.</returns>
    public IEnumerable<Uri> PickDiscoveryNodes()
    {
        bool needsFirstLeaderSite = FirstLeaderSite is null && leadership.LatestEpoch.Number == 0 && MayUseRelays;
        if (!needsFirstLeaderSite)
            return [];
        bool hasKnownUpstream = RelayRoutes().Length > 0
            || registry.AddressableNodes().Any(node => _configuredAddresses.Contains(new Uri(node.Address)));
        if (!hasKnownUpstream)
            return [];
        return gossip.PromotableSiteAddresses().Except(_configuredAddresses).Shuffle().Take(MaxDiscoveryNodes);
    }

    /// <summary>
    /// Returns the addresses of the leader site's nodes, or an empty array if they are unknown. After this site's own planned promotion,
    /// returns the addresses of the former leader site instead.
    /// </summary>
    public ImmutableArray<Uri> LeaderAddresses()
    {
        // Include the addresses learned through gossip. The local catalogue is not enough: if the leader site has moved, this node needs
        // the new addresses before it can replicate the catalogue that lists them.
        if (leadership.Current is { WriteOriginSiteId: { } source } state)
            return [.. registry.AddressesOf(source).Union(source == state.LatestEpoch.Site ? state.AnnouncedLeaderSiteAddresses : [])];
        if (_configuredAddresses.IsEmpty)
            return [];
        if (LeaderSiteRank == _configuredAddresses.Length && FirstLeaderSite is { } firstLeaderSite
            && registry.AddressesOf(firstLeaderSite) is { IsEmpty: false } registered)
            return registered;
        return [.. _configuredAddresses.Where(address => RelayAt(address) is null)];
    }

    /// <summary>
    /// Records what the node at an address has reported: its own site, and the id of the deployment's first leader site
    /// (<c>firstLeaderSite</c>).
    /// </summary>
    /// <param name="site">
    /// The node's site. Null if that site was started as the leader site, or runs a version without relay support.
    /// </param>
    public void RecordSite(Uri address, NamedSite? site, Guid? firstLeaderSite)
    {
        lock (_gate)
        {
            _firstLeaderSite = firstLeaderSite ?? _firstLeaderSite;
            if (!_configuredAddresses.Contains(address))
                return;
            NamedSite? previousRelay = RelayAt(address);
            _sitesByAddress = _sitesByAddress.SetItem(address, site);
            if (RelayAt(address) != previousRelay && sites.UpstreamAddresses.Contains(address))
                ClearUpstream();
        }
    }

    /// <summary>Stops pulling until the next <see cref="SetUpstream"/>.</summary>
    public void ClearUpstream()
    {
        lock (_gate)
            leadership.Apply(new SiteEvent.UpstreamDeselected());
    }

    /// <param name="route">The route to pull from, or null to pull directly from the leader site.</param>
    /// <param name="leaderNode">The node of the leader site to try first, or null for any.</param>
    public void SetUpstream(UpstreamRoute? route, Uri? leaderNode = null)
    {
        lock (_gate)
        {
            // List only the chosen node at first. That ends the streams to the relay's other nodes, which would otherwise stay in use.
            if (route is { Relay: not null })
                sites.RedirectUpstream(route.Addresses, firstIndex: 0);
            ApplyRoute(route);
            RedirectConnections(leaderNode);
        }
    }

    /// <summary>Redirects this node's connections after the epoch or a site's addresses have changed.</summary>
    /// <returns>The epoch that this node can now follow, or null if it has no upstream.</returns>
    public SiteEpoch? RedirectConnections(Uri? leaderNode = null)
    {
        lock (_gate)
        {
            SiteState state = leadership.Current;
            SiteEpoch latest = state.LatestEpoch;
            // If our configured upstream was the leader site and has handed that role over, keep pulling from it as a relay. This cannot
            // create a replication cycle, because it now follows the new leader site.
            if (state.HasUpstreamHandedOver && MayUseRelays
                && RelayRoutes().FirstOrDefault(route => route.Relay!.Id == latest.PromotedBy) is { } former)
                ApplyRoute(former);
            ImmutableArray<Uri> leader = state.WriteOriginSiteId == state.SiteId ? [] : LeaderAddresses();
            bool isNew = !leader.SequenceEqual(sites.LeaderSiteAddresses);
            if (isNew && !leader.IsEmpty)
                sites.RedirectLeaderSite(leader);
            if (isNew)
                leadership.DirectRouteCheckRequested.Raise();
            // EpochFollowed can make this node stop using its relay, so report it only after RedirectLeaderSite above. Before the
            // redirect, calls to the leader site might still have to go through the relay.
            leadership.Apply(new SiteEvent.EpochFollowed(latest, KnowsLeaderSiteAddresses: !leader.IsEmpty, MayUseRelays));
            // Without the leader site's addresses, this node can still pull in two cases. Either it uses a relay, or its site is taking
            // over in a planned handover and is already connected to the former leader site.
            if (leader.IsEmpty)
                return leadership.Upstream.Relay is not null || (latest.Site == leadership.SiteId && !latest.IsForced) ? latest : null;
            if (NeedsUpstream)
                return null;
            if (leadership.Upstream.Relay is null && !leader.SequenceEqual(sites.UpstreamAddresses))
            {
                int preferred = leaderNode is null ? -1 : leader.IndexOf(leaderNode);
                sites.RedirectUpstream(leader, preferred < 0 ? (int)options.RaftNodeId : preferred);
            }

            return latest;
        }
    }

    private void ApplyRoute(UpstreamRoute? route)
    {
        // Also list the relay's other nodes, as fallbacks in case the chosen node fails.
        if (route is { Relay: { } relay })
            sites.RedirectUpstream(
                [.. route.Addresses.Union(_configuredAddresses.Where(address => RelayAt(address) == relay))], firstIndex: 0);
        leadership.Apply(new SiteEvent.UpstreamChosen(route?.Relay));
    }

    private NamedSite? RelayAt(Uri address) =>
        _sitesByAddress.GetValueOrDefault(address) is { } site && site.Id != leadership.LatestEpoch.Site ? site : null;
}
