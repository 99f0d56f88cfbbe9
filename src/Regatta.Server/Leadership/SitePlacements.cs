using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Leadership;

/// <summary>Looks up a site's placement, which is the set of tables that it is allowed to store. Thread-safe.</summary>
/// <remarks>
/// This class identifies other sites by name. To authorize an incoming call, use <see cref="Authorizer"/> instead, which identifies the
/// calling site only by its certificate.
/// </remarks>
internal sealed class SitePlacements(
    AccessPolicyCache control, PromotionRights rights, SiteLeadership leadership, SiteNodeRegistry registry, ServerOptions options)
{
    // The maximum number of nodes that a site can register if it lacks the right to be promoted. Leaves room for the records of replaced
    // nodes.
    private const int MaxNodesPerSite = 32;

    private volatile NodeIndex _nodeIndex = new([]);

    public Caller LocalIdentity => rights.LocalIdentity ?? Caller.FromSiteName(options.ClusterName);

    /// <summary>
    /// The tables that this site is allowed to store whenever it is a follower site. Null if it is allowed to store all tables.
    /// </summary>
    public Placement? PlacementAsFollower => control.Policy.FindPlacement(LocalIdentity);

    /// <summary>Whether this site has the right to be promoted, or to relay. Without TLS or without rules, every site has both.</summary>
    public bool IsStandbyOrRelay => rights.LocalIdentity is not { } site || IsPromotable(site) || IsRelay(site);

    public static Caller IdentityOf(SiteNodeRecord node) =>
        node.Who is null ? Caller.FromSiteName(node.SiteName) : new Caller(node.Who, [.. node.Groups ?? []]);

    /// <summary>
    /// Returns the tables that this site is allowed to store, according to the given view of the catalogue. Null means all tables, and is
    /// always the result at the leader site.
    /// </summary>
    public Placement? ReadLocalPlacement(ITableView view)
    {
        if (leadership.Role is SiteRole.Leader or SiteRole.Recovered || AccessRecords.ReadPlacements(view).IsEmpty)
            return null;
        return AccessRecords.Read(view).FindPlacement(LocalIdentity);
    }

    public Func<string, Caller> CreateIdentityLookup()
    {
        ILookup<string, SiteNodeRecord> byName = GetIndex().ByName;
        return name =>
        {
            if (name == options.ClusterName)
                return LocalIdentity;
            return byName[name].Select(IdentityOf).FirstOrDefault() ?? Caller.FromSiteName(name);
        };
    }

    public Func<string, bool> SitesAllowedToStore(string table)
    {
        AccessPolicy policy = control.Policy;
        if (policy.PlacementsBySitePattern.IsEmpty)
            return static _ => true;
        Func<string, Caller> identityOf = CreateIdentityLookup();
        return site => policy.CanReplicate(identityOf(site), table);
    }

    /// <summary>Whether a site was removed with <c>regatta site forget</c>, either by name or, for an unnamed site, by id.</summary>
    public bool IsForgotten(Guid id, string name) =>
        control.Policy is { PlacementsBySitePattern.IsEmpty: false } policy
        && (policy.IsSiteForgotten(name) || policy.IsSiteForgotten(id.ToString("N")));

    /// <summary>
    /// Returns a predicate that tells whether the caller is allowed to send health reports for the site with a given id and name.
    /// </summary>
    /// <remarks>
    /// Every site can report for itself. A site with the right to be promoted can report for any site. A relay with the <c>forward</c>
    /// right can report for a site that cannot be promoted, provided that the relay is allowed to store all of that site's tables. The
    /// relay also needs that site's signed consent, which is checked separately.
    /// </remarks>
    public Func<Guid, string, bool> ReportableSites(Call call)
    {
        if (call.CallingSite is not { } caller || IsPromotable(caller))
            return static (_, _) => true;
        (AccessPolicy policy, NodeIndex index, Func<string, Caller> identityOf) = (control.Policy, GetIndex(), CreateIdentityLookup());
        bool isRelay = IsRelay(caller);
        Placement? limit = policy.FindPlacement(caller);
        return (id, name) => index.BySiteId[id].Select(static node => node.SiteName).Append(name).All(MayReportFor);

        bool MayReportFor(string site)
        {
            if (MayUseName(caller, site))
                return true;
            if (!isRelay || IsPromotable(identityOf(site)))
                return false;
            if (limit is null)
                return true;
            return policy.FindPlacement(identityOf(site)) is { } siteLimit && limit.Includes(siteLimit);
        }
    }

    /// <summary>Whether the caller is allowed to register as the node that it claims to be.</summary>
    /// <exception cref="InvalidDataException">The claimed node's site id is malformed.</exception>
    public bool MayRegisterAs(Call call, SiteNode claimed)
    {
        (Guid id, string name) = (CommandProtoMapper.Id(claimed.Site), claimed.SiteName);
        if (!UntrustedText.IsSafeName(name) || !UntrustedText.IsSafeName(claimed.Address))
            return false;
        if (IsForgotten(id, name) || !call.ForwardingPath.Skip(1).All(MayVouch))
            return false;
        if (call.ForwardingPath is not [var origin, ..] || IsPromotable(origin))
            return true;

        NodeIndex index = GetIndex();
        if (!MayUseName(origin, name))
            return false;
        bool isIdOfOtherSite = id == leadership.SiteId || !index.BySiteId[id].All(BelongsToCaller);
        if (isIdOfOtherSite)
            return false;
        int otherNodeCount = index.ByName[name].Count(node => IsOtherNode(node) && (origin.HasName(name) || node.Who == origin.Name));
        if (otherNodeCount >= MaxNodesPerSite)
            return false;
        bool isAddressOfOtherSite = SiteAddress.TryParse(claimed.Address, out Uri? address)
            && !CertifiedNodesAt(address).Where(IsOtherNode).All(BelongsToCaller);
        return !isAddressOfOtherSite;

        bool BelongsToCaller(SiteNodeRecord node) => MayUseName(origin, node.SiteName);

        bool IsOtherNode(SiteNodeRecord node) => node.Site != id || node.NodeId != (long)claimed.NodeId;
    }

    /// <summary>
    /// Whether a caller can act on behalf of the site with the given id. A caller with the right to be promoted always can. Any other
    /// caller must be allowed to use all the given site names, and every name that is registered for that id.
    /// </summary>
    public bool MayActFor(Caller site, Guid id, string[] names) =>
        IsPromotable(site)
        || GetIndex().BySiteId[id].Select(static node => node.SiteName).Concat(names).All(name => MayUseName(site, name));

    /// <summary>Whether the caller can use the given site name. The names in its certificate are always allowed.</summary>
    /// <remarks>
    /// Any other name is refused in three cases: the caller is restricted to certain tables; a registered site has proved the requested
    /// name with a certificate; or a registered site has proved one of the caller's own names in that way.
    /// </remarks>
    public bool MayUseName(Caller site, string name) => site.HasName(name)
        || (control.Policy.FindPlacement(site) is null
            && !site.Groups.Append(site.Name).Append(name).Any(GetIndex().CertifiedNames.Contains));

    public bool IsPromotable(Caller site) => rights.CheckPromoteRight(site) is null;

    public bool IsRelay(Caller site)
    {
        AccessPolicy policy = control.Policy;
        return policy.IsUnrestricted || policy.Grants(site, AccessRights.Forward);
    }

    private NodeIndex GetIndex()
    {
        ImmutableArray<SiteNodeRecord> nodes = registry.RegisteredNodes();
        NodeIndex index = _nodeIndex;
        if (index.Nodes != nodes)
            _nodeIndex = index = new(nodes);
        return index;
    }

    private IEnumerable<SiteNodeRecord> CertifiedNodesAt(Uri address)
    {
        string text = SiteAddress.Format(address);
        return registry.RegisteredNodes().Where(node => node.Who is not null && node.Address == text);
    }

    /// <summary>Whether a relay is trusted to vouch for the identity of the site whose call it forwards.</summary>
    private bool MayVouch(Caller relay)
    {
        AccessPolicy policy = control.Policy;
        bool hasAllTables = policy.FindPlacement(relay) is null;
        return hasAllTables && policy.CheckAccess(relay, RequiredAccess.OfCallingSite(AccessRights.Forward)) is null;
    }

    private sealed record NodeIndex(ImmutableArray<SiteNodeRecord> Nodes)
    {
        public ILookup<string, SiteNodeRecord> ByName { get; } =
            Nodes.OrderBy(static node => node.ClaimedBy is not null).ToLookup(static node => node.SiteName);

        public ILookup<Guid, SiteNodeRecord> BySiteId { get; } = Nodes.ToLookup(static node => node.Site);

        /// <summary>The site names that are confirmed by the certificate of one of the site's nodes.</summary>
        public HashSet<string> CertifiedNames { get; } =
        [
            .. Nodes.Where(static node => node.Who is not null && IdentityOf(node).HasName(node.SiteName))
                .Select(static node => node.SiteName),
        ];
    }
}
