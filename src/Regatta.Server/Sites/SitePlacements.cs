using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites;

/// <summary>
/// Finds the placements of this site, and of other sites by their names. What a calling site gets depends only on its certificate: see
/// <see cref="Authorizer"/>. Thread-safe.
/// </summary>
internal sealed class SitePlacements(
    AccessControl control, PromotionRights rights, SiteLeadership leadership, EpochGossip gossip, ServerOptions options)
{
    // Of a limited site. This leaves room for nodes that were replaced.
    private const int MostRecords = 32;

    /// <summary>This site, as other sites see it.</summary>
    public Caller Own => rights.Own ?? Caller.OfSiteName(options.ClusterName);

    /// <summary>What would limit this site if it followed another one.</summary>
    public Placement? OwnAsFollower => control.Policy.LimitOf(Own);

    public static Caller IdentityOf(SiteNodeRecord node) =>
        node.Who is null ? Caller.OfSiteName(node.SiteName) : new Caller(node.Who, [.. node.Groups ?? []]);

    /// <summary>What limits this site according to a view of the catalogue. The leader site is never limited.</summary>
    public Placement? OwnIn(ITableView view) =>
        leadership.Role is SiteRole.Leader or SiteRole.Recovered || AccessRecords.ReadPlacements(view).IsEmpty
            ? null
            : AccessRecords.Read(view).LimitOf(Own);

    /// <summary>Tells a site's identity by its name. The certificate of a site without a replication address is not known.</summary>
    public Func<string, Caller> Identities()
    {
        ILookup<string, Caller> known = gossip.Listed().ToLookup(static node => node.SiteName, IdentityOf);
        return name => name == options.ClusterName ? Own : known[name].FirstOrDefault() ?? Caller.OfSiteName(name);
    }

    /// <summary>Tells by a site's name whether it may have a table.</summary>
    public Func<string, bool> SitesWith(string table)
    {
        AccessPolicy policy = control.Policy;
        if (policy.Placements.IsEmpty)
            return static _ => true;
        Func<string, Caller> identityOf = Identities();
        return site => policy.MayHave(identityOf(site), table);
    }

    /// <summary>A site without a name of its own is forgotten by its id.</summary>
    public bool IsForgotten(Guid id, string name) =>
        control.Policy is { Placements.IsEmpty: false } policy && (policy.IsForgotten(name) || policy.IsForgotten(id.ToString("N")));

    /// <summary>Tells by a site's name whether a caller may report for it: a relay has all tables of the sites below it.</summary>
    public Func<string, bool> SitesBelow(Call call)
    {
        AccessPolicy policy = control.Policy;
        if (policy.LimitOf(call) is not { } limit)
            return static _ => true;
        Lazy<Func<string, Caller>> identityOf = new(Identities);
        return site => call.Site!.HasName(site) || (policy.LimitOf(identityOf.Value(site)) is { } theirs && limit.Includes(theirs));
    }

    /// <summary>Whether a caller may say that it is this node. A limited site is only what its certificate says.</summary>
    /// <exception cref="InvalidDataException">The id of its site is malformed.</exception>
    public bool MayClaim(Call call, SiteNode claimed)
    {
        (Guid id, string name) = (CommandMessages.Id(claimed.Site), claimed.SiteName);
        if (IsForgotten(id, name) || !call.Sites.Skip(1).All(MayVouch))
            return false;
        if (call.Sites is not [var first, ..] || control.Policy.LimitOf(first) is null)
            return true;
        return first.HasName(name) && id != leadership.Site
            && gossip.Listed().All(node => node.Site != id || IdentityOf(node).HasName(name))
            && gossip.Listed().Count(node => node.SiteName == name && IsAnother(node)) < MostRecords
            && (!SiteAddress.TryRead(claimed.Address, out Uri? address)
                || CertifiedAt(address).Where(IsAnother).All(node => first.HasName(node.SiteName)));

        bool IsAnother(SiteNodeRecord node) => node.Site != id || node.NodeId != (long)claimed.NodeId;
    }

    private IEnumerable<SiteNodeRecord> CertifiedAt(Uri address)
    {
        string text = address.GetLeftPart(UriPartial.Authority);
        return gossip.Listed().Where(node => node.Who is not null && node.Address == text);
    }

    /// <summary>Whether a relay is believed when it names the site that has called it.</summary>
    private bool MayVouch(Caller relay) => control.Policy is var policy && policy.LimitOf(relay) is null
        && policy.Objection(relay, RequiredAccess.OfSite(AccessRights.Forward)) is null;
}
