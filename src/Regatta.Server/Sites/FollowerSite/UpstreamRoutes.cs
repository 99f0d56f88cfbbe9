using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>An upstream that this node could use: one node of a relay, or the leader site.</summary>
/// <param name="Relay">Null: the leader site.</param>
/// <param name="Rank">The position of the site's first address in <c>replication.leader-address</c>.</param>
internal sealed record UpstreamRoute(NamedSite? Relay, ImmutableArray<Uri> Addresses, int Rank);

/// <summary>
/// Knows which site is at each address of <c>replication.leader-address</c>, and where the leader site is. Points this node's channels at
/// the leader site and at the upstream that <c>UpstreamSelector</c> has chosen. Thread-safe.
/// </summary>
internal sealed class UpstreamRoutes(
    SiteLeadership leadership, TableCatalogue catalogue, EpochGossip gossip, IRemoteSites sites, ServerOptions options)
{
    private const int MostInformants = 3;

    private readonly Lock _gate = new();
    private readonly ImmutableArray<Uri> _configured = [.. options.ReplicationLeaderAddress.Distinct()];

    /// <summary>A null value stands for whichever site leads.</summary>
    private volatile ImmutableDictionary<Uri, NamedSite?> _known = ImmutableDictionary<Uri, NamedSite?>.Empty;
    private Guid? _founder;

    /// <summary>False: this site was started as the leader site, and only ever pulls from its successors.</summary>
    public bool IsConfigured => !_configured.IsEmpty;

    /// <summary>False while this site leads, takes over, or follows Go Regatta.</summary>
    public bool MayUseRelays => IsConfigured && !catalogue.FollowsGoRegatta && leadership.Latest.Site != leadership.Site;

    /// <summary>The node has no upstream yet, and pulls nothing.</summary>
    public bool MustChoose => !leadership.Upstream.IsChosen && MayUseRelays;

    /// <summary>Configured addresses that have not answered yet.</summary>
    public IEnumerable<Uri> Unidentified => _configured.Where(address => !_known.ContainsKey(address));

    /// <summary>Id of the site that leads in epoch 0; null: no upstream has named it yet.</summary>
    public Guid? Founder
    {
        get
        {
            lock (_gate)
                return _configured.IsEmpty ? leadership.Site : _founder;
        }
    }

    /// <summary>The rank of the leader site, which is the last one if the site is not configured.</summary>
    public int LeaderSiteRank => _configured.TakeWhile(address => !_known.ContainsKey(address) || RelayAt(address) is not null).Count();

    /// <summary>The configured nodes of relays. Different nodes get those of one site in different orders, to share the load.</summary>
    public UpstreamRoute[] Relays()
    {
        long turn = options.RaftNodeId + (uint)leadership.Site.GetHashCode();
        return [.. _configured.GroupBy(RelayAt).Where(static site => site.Key is not null).SelectMany(site =>
            site.Select((_, index) =>
                new UpstreamRoute(site.Key, [site.ElementAt((int)((index + turn) % site.Count()))], _configured.IndexOf(site.First()))))];
    }

    /// <summary>
    /// A few nodes of trusted sites to ask for the <see cref="Founder"/>. A restart forgets it, and the relays may be down or have
    /// forgotten it, too. Empty: it is not needed, or no configured address belongs to a known site.
    /// </summary>
    public IEnumerable<Uri> Informants() => Founder is null && leadership.Latest.Number == 0 && MayUseRelays
        && (Relays().Length > 0 || gossip.Known().Any(node => _configured.Contains(new Uri(node.Address))))
        ? gossip.TrustedAddresses().Except(_configured).Shuffle().Take(MostInformants)
        : [];

    /// <summary>The nodes of the site that leads, or of which this site is the successor; empty: not known.</summary>
    public ImmutableArray<Uri> LeaderAddresses()
    {
        // If the site has moved, the catalogue learns its new addresses only from there.
        if (leadership.Current is { Source: { } source } state)
            return [.. gossip.AddressesOf(source).Union(source == state.Latest.Site ? state.ToldAddresses : [])];
        if (_configured.IsEmpty)
            return [];
        return LeaderSiteRank == _configured.Length && Founder is { } founder
            && gossip.AddressesOf(founder) is { IsEmpty: false } registered
            ? registered
            : [.. _configured.Where(address => RelayAt(address) is null)];
    }

    /// <summary>Notes what the node at an address has said about itself.</summary>
    /// <param name="site">Null: it was started as the leader site, or its version knows no relays.</param>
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

    /// <param name="route">Null: the leader site.</param>
    public void Use(UpstreamRoute? route)
    {
        lock (_gate)
        {
            Point(route);
            Connect();
        }
    }

    /// <summary>Updates the channels after a change of the epoch or of addresses.</summary>
    /// <returns>The epoch in which this node can pull now; null: it has no upstream.</returns>
    public SiteEpoch? Connect()
    {
        lock (_gate)
        {
            SiteState state = leadership.Current;
            SiteEpoch latest = state.Latest;
            // A configured site that has handed over becomes a relay. It follows its successor, so that closes no cycle.
            if (state.HasUpstreamHandedOver && MayUseRelays && Relays().FirstOrDefault(route => route.Relay!.Id == latest.By) is { } former)
                Point(former);
            ImmutableArray<Uri> leader = state.Source == state.Site ? [] : LeaderAddresses();
            bool isNew = !leader.SequenceEqual(sites.LeaderAddresses);
            if (isNew && !leader.IsEmpty)
                sites.RedirectLeaderSite(leader);
            if (isNew)
                leadership.ReachDoubted.Raise();
            // After the redirect: until then calls may need the relay.
            leadership.Report(new SiteEvent.Follow(latest, KnowsLeaderSite: !leader.IsEmpty, MayUseRelays));
            // A successor is connected to the former leader site already.
            if (leader.IsEmpty)
                return leadership.Upstream.Relay is not null || (latest.Site == leadership.Site && !latest.IsForced) ? latest : null;
            if (MustChoose)
                return null;
            if (leadership.Upstream.Relay is null && !leader.SequenceEqual(sites.UpstreamAddresses))
                sites.RedirectUpstream(leader, (int)options.RaftNodeId);
            return latest;
        }
    }

    private void Point(UpstreamRoute? route)
    {
        // The site's other nodes take over if this one fails.
        if (route is { Relay: { } relay })
            sites.RedirectUpstream([.. route.Addresses.Union(_configured.Where(address => RelayAt(address) == relay))], first: 0);
        leadership.Report(new SiteEvent.Choose(route?.Relay));
    }

    private NamedSite? RelayAt(Uri address) =>
        _known.GetValueOrDefault(address) is { } site && site.Id != leadership.Latest.Site ? site : null;
}
