using System.Collections.Immutable;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

// Decides which tables a site may have. See docs/design/decisions/0056.
internal sealed partial record AccessPolicy
{
    /// <summary>By <see cref="Placement.Sites"/>.</summary>
    public ImmutableDictionary<string, Placement> Placements { get; init; } = ImmutableDictionary<string, Placement>.Empty;

    /// <summary>There are neither rules nor placements.</summary>
    public bool AllowsAll => IsOpen && Placements.IsEmpty;

    /// <summary>
    /// The placement that limits a site: the most specific one that matches a group or the name in its certificate. Null: the site may have
    /// all tables, as it always may with the right <c>promote</c>.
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

    /// <summary>The placement that limits a call. A site's certificate is limited at every port, whichever token comes with it.</summary>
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

    /// <summary>Why a site's placement forbids something, whatever the rules say; null: it does not.</summary>
    public static ServerError? Objection(Placement? limit, RequiredAccess access)
    {
        bool isOfNoTable = access is { Right: AccessRights.Follow or AccessRights.Forward, Table: AccessRule.AllTables };
        if (limit is null || (isOfNoTable ? !limit.IsForgotten : limit.Covers(access.Table)))
            return null;
        string what = limit.IsForgotten ? "connect" : access.Right == AccessRights.Promote ? "lead" : access.ToString();
        string command = limit.IsForgotten ? "regatta limit set site-tables SITE unlimited" : "regatta limit set site-tables";
        return new(ErrorKind.PermissionDenied, $"the site may not {what}: {limit}; an administrator can change that with `{command}`");
    }

    /// <summary>
    /// Why a client may not do through these sites what the rules allow it; null: it may. A site can name any client, so the right
    /// <c>admin</c> counts only if all of them have the right <c>promote</c>.
    /// </summary>
    public ServerError? ObjectionToForwarding(IEnumerable<Caller> sites, Caller client, RequiredAccess access) =>
        !IsOpen && !Rules.Any(rule => access.Right != AccessRights.Admin && rule.Rights.HasFlag(access.Right) && rule.Concerns(client)
            && rule.Allows(access))
        && sites.FirstOrDefault(site => !Grants(site, AccessRights.Promote)) is { } untrusted
            ? new ServerError(
                ErrorKind.RightMissing,
                $"{client} may {access} only as an administrator, and the node {untrusted} is not trusted to forward such calls (it lacks "
                    + "the right 'promote'); send the call to the leader site")
            : null;

    /// <summary>Whether a rule gives a site this right.</summary>
    public bool Grants(Caller site, AccessRights right) => Rules.Any(rule => rule.Rights.HasFlag(right) && rule.Concerns(site));

    /// <summary>Names the missing right and what it allows. The suggested command adds only that right.</summary>
    private string SiteLacks(Caller site, AccessRights right)
    {
        string lack = $"the node {site} lacks the right '{AccessRule.Text(right)}'";
        // No command: a stolen site can provoke this text, and the grant would make its forged history the real one.
        if (right == AccessRights.Promote)
            return $"{lack}, which is only for sites that are trusted to read and replace all tables and access rules";
        string who = site.Groups.IsEmpty || RightsOf(site.Name) != AccessRights.None ? site.Name : AccessRule.GroupPrefix + site.Groups[0];
        string action = right == AccessRights.Follow ? "copy" : "act as any client but an administrator on";
        // A grant replaces the rule, so it repeats the rule's rights.
        return $"{lack}; to let it {action} {(LimitOf(site) is null ? "all" : "its")} tables, an administrator can run "
            + $"`regatta access grant {who} '*' {AccessRule.Text(RightsOf(who) | right)}` at the leader site";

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
