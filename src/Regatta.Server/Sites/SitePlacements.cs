using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites;

/// <summary>Looks up a site's placement, which is the set of tables that it is allowed to store. Thread-safe.</summary>
/// <remarks>
/// This class identifies other sites by name. To authorize an incoming call, use <see cref="Authorizer"/> instead, which identifies the
/// calling site only by its certificate.
/// </remarks>
internal sealed class SitePlacements(
    AccessControl control, PromotionRights rights, SiteLeadership leadership, EpochGossip gossip, ServerOptions options)
{
    // The maximum number of nodes that a site can register if it lacks the right to be promoted. Leaves room for the records of replaced
    // nodes.
    private const int MostRecords = 32;

    private volatile Index _index = new([]);

    /// <summary>This site's identity, as other sites see it.</summary>
    public Caller Own => rights.Own ?? Caller.OfSiteName(options.ClusterName);

    /// <summary>
    /// The tables that this site is allowed to store whenever it is a follower site. Null if it is allowed to store all tables.
    /// </summary>
    public Placement? OwnAsFollower => control.Policy.LimitOf(Own);

    public static Caller IdentityOf(SiteNodeRecord node) =>
        node.Who is null ? Caller.OfSiteName(node.SiteName) : new Caller(node.Who, [.. node.Groups ?? []]);

    /// <summary>
    /// Returns the tables that this site is allowed to store, according to the given view of the catalogue. Null means all tables, and is
    /// always the result at the leader site.
    /// </summary>
    public Placement? OwnIn(ITableView view) =>
        leadership.Role is SiteRole.Leader or SiteRole.Recovered || AccessRecords.ReadPlacements(view).IsEmpty
            ? null
            : AccessRecords.Read(view).LimitOf(Own);

    /// <summary>Returns a function that maps a site's name to its identity.</summary>
    public Func<string, Caller> Identities()
    {
        ILookup<string, SiteNodeRecord> known = Current().ByName;
        return name => name == options.ClusterName ? Own : known[name].Select(IdentityOf).FirstOrDefault() ?? Caller.OfSiteName(name);
    }

    /// <summary>Returns a function that tells, given a site's name, whether that site is allowed to have the table.</summary>
    public Func<string, bool> SitesWith(string table)
    {
        AccessPolicy policy = control.Policy;
        if (policy.Placements.IsEmpty)
            return static _ => true;
        Func<string, Caller> identityOf = Identities();
        return site => policy.MayHave(identityOf(site), table);
    }

    /// <summary>Whether a site was removed with <c>regatta site forget</c>, either by name or, for an unnamed site, by id.</summary>
    public bool IsForgotten(Guid id, string name) =>
        control.Policy is { Placements.IsEmpty: false } policy && (policy.IsForgotten(name) || policy.IsForgotten(id.ToString("N")));

    /// <summary>
    /// Returns a predicate that tells whether the caller is allowed to send health reports for the site with a given id and name.
    /// </summary>
    /// <remarks>
    /// Every site can report for itself. A site with the right to be promoted can report for any site. A relay with the <c>forward</c>
    /// right can report for a site that cannot be promoted, provided that the relay is allowed to store all of that site's tables. The
    /// relay also needs that site's signed consent, which is checked separately.
    /// </remarks>
    public Func<Guid, string, bool> SitesBelow(Call call)
    {
        if (call.Site is not { } caller || IsTrusted(caller))
            return static (_, _) => true;
        (AccessPolicy policy, Index known, Func<string, Caller> identityOf) = (control.Policy, Current(), Identities());
        bool isRelay = IsRelay(caller);
        Placement? limit = policy.LimitOf(caller);
        return (id, name) => known.ById[id].Select(static node => node.SiteName).Append(name).All(IsBelow);

        bool IsBelow(string site) => IsOwnName(caller, site) || (isRelay && !IsTrusted(identityOf(site))
            && (limit is null || (policy.LimitOf(identityOf(site)) is { } theirs && limit.Includes(theirs))));
    }

    /// <summary>Whether the caller is allowed to register as the node that it claims to be.</summary>
    /// <exception cref="InvalidDataException">The claimed node's site id is malformed.</exception>
    public bool MayClaim(Call call, SiteNode claimed)
    {
        (Guid id, string name) = (CommandMessages.Id(claimed.Site), claimed.SiteName);
        if (!UntrustedText.IsName(name) || !UntrustedText.IsName(claimed.Address)
            || IsForgotten(id, name) || !call.Sites.Skip(1).All(MayVouch))
            return false;
        if (call.Sites is not [var first, ..] || IsTrusted(first))
            return true;
        Index known = Current();
        return IsOwnName(first, name) && id != leadership.Site && known.ById[id].All(IsOwn)
            && known.ByName[name].Count(node => IsAnother(node) && (first.HasName(name) || node.Who == first.Name)) < MostRecords
            && (!SiteAddress.TryRead(claimed.Address, out Uri? address) || CertifiedAt(address).Where(IsAnother).All(IsOwn));

        bool IsOwn(SiteNodeRecord node) => IsOwnName(first, node.SiteName);

        bool IsAnother(SiteNodeRecord node) => node.Site != id || node.NodeId != (long)claimed.NodeId;
    }

    /// <summary>
    /// Whether a caller can act on behalf of the site with the given id. A caller with the right to be promoted always can. Any other
    /// caller must be allowed to use all the given site names, and every name that is registered for that id.
    /// </summary>
    public bool SpeaksFor(Caller site, Guid id, string[] names) =>
        IsTrusted(site) || Current().ById[id].Select(static node => node.SiteName).Concat(names).All(name => IsOwnName(site, name));

    /// <summary>Whether the caller can use the given site name. The names in its certificate are always allowed.</summary>
    /// <remarks>
    /// Any other name is refused in three cases: the caller is restricted to certain tables; a registered site has proved the requested
    /// name with a certificate; or a registered site has proved one of the caller's own names in that way.
    /// </remarks>
    public bool IsOwnName(Caller site, string name) => site.HasName(name)
        || (control.Policy.LimitOf(site) is null && !site.Groups.Append(site.Name).Append(name).Any(Current().Certified.Contains));

    public bool IsTrusted(Caller site) => rights.Objection(site) is null;

    public bool IsRelay(Caller site) => control.Policy is var policy && (policy.IsOpen || policy.Grants(site, AccessRights.Forward));

    private Index Current() => gossip.Listed() is var nodes && _index is var known && known.Nodes == nodes ? known : _index = new(nodes);

    private IEnumerable<SiteNodeRecord> CertifiedAt(Uri address)
    {
        string text = address.GetLeftPart(UriPartial.Authority);
        return gossip.Listed().Where(node => node.Who is not null && node.Address == text);
    }

    /// <summary>Whether a relay is trusted to vouch for the identity of the site whose call it forwards.</summary>
    private bool MayVouch(Caller relay) => control.Policy is var policy && policy.LimitOf(relay) is null
        && policy.Objection(relay, RequiredAccess.OfSite(AccessRights.Forward)) is null;

    /// <summary>A snapshot of the catalogue's node records for all sites, indexed by site name and site id.</summary>
    private sealed record Index(ImmutableArray<SiteNodeRecord> Nodes)
    {
        public ILookup<string, SiteNodeRecord> ByName { get; } =
            Nodes.OrderBy(static node => node.ClaimedBy is not null).ToLookup(static node => node.SiteName);

        public ILookup<Guid, SiteNodeRecord> ById { get; } = Nodes.ToLookup(static node => node.Site);

        /// <summary>The site names that are confirmed by the certificate of one of the site's nodes.</summary>
        public HashSet<string> Certified { get; } =
        [
            .. Nodes.Where(static node => node.Who is not null && IdentityOf(node).HasName(node.SiteName))
                .Select(static node => node.SiteName),
        ];
    }
}
