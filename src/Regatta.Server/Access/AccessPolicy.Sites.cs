using System.Collections.Immutable;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

// Decides which tables a site is allowed to replicate. See docs/design/replication.md#tables-per-site.
internal sealed partial record AccessPolicy
{
    /// <summary>The placements, which limit sites to certain tables, keyed by <see cref="Placement.SitePattern"/>.</summary>
    public ImmutableDictionary<string, Placement> PlacementsBySitePattern { get; init; } = ImmutableDictionary<string, Placement>.Empty;

    public bool AllowsAll => IsUnrestricted && PlacementsBySitePattern.IsEmpty;

    /// <summary>
    /// Returns the placement that limits a site to certain tables, or null if the site can replicate all tables. Placements are matched
    /// against the name and groups in the site's certificate, and the most specific one wins. A site with the <c>promote</c> right is not
    /// limited, unless an operator has removed the site.
    /// </summary>
    public Placement? FindPlacement(Caller site)
    {
        if (PlacementsBySitePattern.IsEmpty)
            return null;
        Placement? best = site.Groups.Append(site.Name).Select(MatchPlacement).OfType<Placement>()
            .MaxBy(static placement => (placement.IsSiteForgotten, !placement.SitePattern.EndsWith('*'), placement.SitePattern.Length));
        if (best is { IsSiteForgotten: false } && (best.TablePatterns.Contains(AccessRule.AllTables) || Grants(site, AccessRights.Promote)))
            return null;
        return best;
    }

    /// <summary>A caller with a site's certificate cannot bypass that site's placement by using another port or sending a token.</summary>
    public Placement? FindPlacement(Call call)
    {
        if (PlacementsBySitePattern.IsEmpty)
            return null;
        if (call.IsFromSite)
            return call.CallingSite is { } site ? FindPlacement(site) : null;
        if (call.Identity is { HasServerCertificate: true } node && FindPlacement(node) is { } placement
            && (placement.IsSiteForgotten || Grants(node, AccessRights.Follow)))
            return placement;
        return null;
    }

    /// <summary>Returns an error if a site's certificate was revoked, by its key or by a later invitation.</summary>
    public ServerError? CheckSiteCertificate(Caller site) => CheckKeyRevocation(site) ?? Invitations.CheckCertificate(site);

    public bool CanReplicate(Caller site, string table) => FindPlacement(site)?.Covers(table) ?? true;

    public bool IsSiteForgotten(string site) => PlacementsBySitePattern.GetValueOrDefault(site) is { IsSiteForgotten: true };

    /// <summary>Access rules cannot override a placement.</summary>
    public static ServerError? CheckPlacement(Placement? placement, RequiredAccess access)
    {
        if (placement is null)
            return null;
        bool isSiteWide = access is { Right: AccessRights.Follow or AccessRights.Forward, Table: AccessRule.AllTables };
        bool isAllowed = isSiteWide ? !placement.IsSiteForgotten : placement.Covers(access.Table);
        if (isAllowed)
            return null;
        string requested = access.Right == AccessRights.Promote ? "be promoted" : access.ToString();
        string action = placement.IsSiteForgotten ? "connect" : requested;
        string remedy = placement.IsSiteForgotten
            ? $"admit it again with `regatta limit set site-tables {placement.SitePattern} unlimited`"
            : "change that list with `regatta limit set site-tables`";
        return new(ErrorKind.PermissionDenied, $"the site is not allowed to {action}, because {placement}; "
            + $"an administrator can {remedy} at the leader site");
    }

    /// <summary>
    /// Returns an error if a forwarded call relies on the client's <c>admin</c> right and one of the forwarding sites lacks the
    /// <c>promote</c> right. Otherwise returns null. Without this check, any forwarding site could claim to act for an administrator.
    /// </summary>
    public ServerError? CheckAdminForwarding(IEnumerable<Caller> sites, Caller client, RequiredAccess access)
    {
        if (IsUnrestricted)
            return null;
        bool isAllowedWithoutAdmin = access.Right != AccessRights.Admin
            && RulesFor(client).Any(rule => rule.Rights.HasFlag(access.Right) && rule.Allows(access));
        if (isAllowedWithoutAdmin)
            return null;
        if (sites.FirstOrDefault(site => !Grants(site, AccessRights.Promote)) is { } untrusted)
        {
            return new ServerError(
                ErrorKind.RightMissing,
                $"{client} is allowed to {access} only as an administrator, but the call came through the node {untrusted}, "
                    + "which is not trusted to forward administrators' calls, because it lacks the right 'promote'; "
                    + "send the call directly to the leader site");
        }

        return null;
    }

    public bool Grants(Caller site, AccessRights right) => RulesFor(site).Any(rule => rule.Rights.HasFlag(right));

    /// <summary>Except for <c>promote</c>, the message suggests a command that adds just the missing right.</summary>
    private string DescribeMissingRight(Caller site, AccessRights right)
    {
        string message = $"the node {site} lacks the right '{AccessRule.FormatRights(right)}'";
        // Never suggest granting the promote right. A compromised site could trigger this message, and an operator who followed the advice
        // would enable it to replace the real history with a forged one.
        if (right == AccessRights.Promote)
            return $"{message}, which is only for sites that are trusted to read and replace all tables and access rules";
        bool suggestsGroup = !site.Groups.IsEmpty && RightsOf(site.Name) == AccessRights.None;
        string principal = suggestsGroup ? AccessRule.GroupPrefix + site.Groups[0] : site.Name;
        string action = right == AccessRights.Follow ? "copy" : "forward the calls of any client except administrators to";
        // A grant replaces the existing rule, so the suggested command also lists the rights that the rule already has.
        return $"{message}; to let it {action} {(FindPlacement(site) is null ? "all" : "its")} tables, an administrator can run "
            + $"`regatta access grant {UntrustedText.ShellArgument(principal)} '*' {AccessRule.FormatRights(RightsOf(principal) | right)}` "
            + "at the leader site";

        AccessRights RightsOf(string name) =>
            RulesFor(site).FirstOrDefault(
                rule => rule.Principal == name && rule is { TablePattern: AccessRule.AllTables, KeyPrefix.IsEmpty: true })?.Rights
                ?? AccessRights.None;
    }

    private Placement? MatchPlacement(string name)
    {
        Placement? placement = PlacementsBySitePattern.GetValueOrDefault(name);
        for (int length = name.Length; placement is null && length >= 0; length--)
            placement = PlacementsBySitePattern.GetValueOrDefault(name[..length] + '*');
        return placement;
    }
}
