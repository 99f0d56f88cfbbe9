using System.Collections.Immutable;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

// Decides which tables a site is allowed to replicate. See docs/design/decisions/0056.
internal sealed partial record AccessPolicy
{
    /// <summary>The placements, which limit sites to certain tables, keyed by <see cref="Placement.Sites"/>.</summary>
    public ImmutableDictionary<string, Placement> Placements { get; init; } = ImmutableDictionary<string, Placement>.Empty;

    /// <summary>Whether there are neither access rules nor placements (limits on the tables that a site can have).</summary>
    public bool AllowsAll => IsOpen && Placements.IsEmpty;

    /// <summary>
    /// Returns the placement that limits a site to certain tables, or null if the site can replicate all tables. Placements are matched
    /// against the name and groups in the site's certificate, and the most specific one wins. A site with the <c>promote</c> right is not
    /// limited, unless an operator has removed the site.
    /// </summary>
    public Placement? LimitOf(Caller site)
    {
        if (Placements.IsEmpty)
            return null;
        Placement? best = site.Groups.Append(site.Name).Select(PlacementOf).OfType<Placement>()
            .MaxBy(static one => (one.IsForgotten, !one.Sites.EndsWith('*'), one.Sites.Length));
        return best is { IsForgotten: false } && (best.Tables.Contains(AccessRule.AllTables) || Grants(site, AccessRights.Promote))
            ? null
            : best;
    }

    /// <summary>
    /// Returns the placement (a site's list of allowed tables) that applies to a call, or null if none does. A caller that presents a
    /// site's certificate cannot bypass that site's placement by using another port or by also sending a token.
    /// </summary>
    public Placement? LimitOf(Call call)
    {
        if (Placements.IsEmpty)
            return null;
        if (call.IsFromSite)
            return call.Site is { } site ? LimitOf(site) : null;
        return call.Identity is { IsServer: true } node && LimitOf(node) is { } limit
            && (limit.IsForgotten || Grants(node, AccessRights.Follow)) ? limit : null;
    }

    public bool MayHave(Caller site, string table) => LimitOf(site)?.Covers(table) ?? true;

    public bool IsForgotten(string site) => Placements.GetValueOrDefault(site) is { IsForgotten: true };

    /// <summary>
    /// Returns an error if a site's placement (its list of allowed tables) forbids the access, or null otherwise. Access rules cannot
    /// override a placement.
    /// </summary>
    public static ServerError? Objection(Placement? limit, RequiredAccess access)
    {
        bool isOfNoTable = access is { Right: AccessRights.Follow or AccessRights.Forward, Table: AccessRule.AllTables };
        if (limit is null || (isOfNoTable ? !limit.IsForgotten : limit.Covers(access.Table)))
            return null;
        string what = limit.IsForgotten ? "connect" : access.Right == AccessRights.Promote ? "be promoted" : access.ToString();
        string remedy = limit.IsForgotten
            ? $"admit it again with `regatta limit set site-tables {limit.Sites} unlimited`"
            : "change that list with `regatta limit set site-tables`";
        return new(ErrorKind.PermissionDenied, $"the site is not allowed to {what}, because {limit}; "
            + $"an administrator can {remedy} at the leader site");
    }

    /// <summary>
    /// Returns an error if a forwarded call relies on the client's <c>admin</c> right and one of the forwarding sites lacks the
    /// <c>promote</c> right. Otherwise returns null. Without this check, any forwarding site could claim to act for an administrator.
    /// </summary>
    public ServerError? ObjectionToForwarding(IEnumerable<Caller> sites, Caller client, RequiredAccess access) =>
        !IsOpen && !Rules.Any(rule => access.Right != AccessRights.Admin && rule.Rights.HasFlag(access.Right) && rule.Concerns(client)
            && rule.Allows(access))
        && sites.FirstOrDefault(site => !Grants(site, AccessRights.Promote)) is { } untrusted
            ? new ServerError(
                ErrorKind.RightMissing,
                $"{client} is allowed to {access} only as an administrator, but the call came through the node {untrusted}, "
                    + "which is not trusted to forward administrators' calls, because it lacks the right 'promote'; "
                    + "send the call directly to the leader site")
            : null;

    /// <summary>Whether a rule gives a site this right.</summary>
    public bool Grants(Caller site, AccessRights right) => Rules.Any(rule => rule.Rights.HasFlag(right) && rule.Concerns(site));

    /// <summary>
    /// Builds the error message for a site that lacks a right. Except for <c>promote</c>, the message suggests a command that adds just the
    /// missing right.
    /// </summary>
    private string SiteLacks(Caller site, AccessRights right)
    {
        string lack = $"the node {site} lacks the right '{AccessRule.Text(right)}'";
        // Never suggest granting the promote right. A compromised site could trigger this message, and an operator who followed the advice
        // would enable it to replace the real history with a forged one.
        if (right == AccessRights.Promote)
            return $"{lack}, which is only for sites that are trusted to read and replace all tables and access rules";
        string who = site.Groups.IsEmpty || RightsOf(site.Name) != AccessRights.None ? site.Name : AccessRule.GroupPrefix + site.Groups[0];
        string action = right == AccessRights.Follow ? "copy" : "forward the calls of any client except administrators to";
        // A grant replaces the existing rule, so the suggested command also lists the rights that the rule already has.
        return $"{lack}; to let it {action} {(LimitOf(site) is null ? "all" : "its")} tables, an administrator can run "
            + $"`regatta access grant {UntrustedText.Argument(who)} '*' {AccessRule.Text(RightsOf(who) | right)}` at the leader site";

        AccessRights RightsOf(string name) =>
            Rules.FirstOrDefault(rule => rule.Who == name && rule is { Tables: AccessRule.AllTables, Prefix.IsEmpty: true })?.Rights
                ?? AccessRights.None;
    }

    private Placement? PlacementOf(string name)
    {
        Placement? found = Placements.GetValueOrDefault(name);
        for (int length = name.Length; found is null && length >= 0; length--)
            found = Placements.GetValueOrDefault(name[..length] + '*');
        return found;
    }
}
