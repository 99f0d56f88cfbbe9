using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.LeaderSite;
using Regatta.Server.Sites.Reports;
using static Regatta.Server.NameList;

namespace Regatta.Server.Sites.Joining;

/// <summary>
/// Implements the <c>site-tables</c> limit (which tables a site is allowed to have), and forgets and admits sites. Each change is one
/// catalogue transaction, and the reply describes its effects. Thread-safe.
/// </summary>
internal sealed partial class SiteAdmin(
    Authorizer access,
    AccessWriter rules,
    SitePlacements placements,
    PromotionRights rights,
    SiteLeadership leadership,
    SiteLease lease,
    TableCatalogue catalogue,
    SiteReports reports,
    LatestReports latest,
    CallDeadlines deadlines)
{
    public async Task<IEnumerable<Placement>> ListAsync(Call call)
    {
        access.Authorize(call, RequiredAccess.SiteAdmin);
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.BarrierAsync(deadline);
        return catalogue.Read(AccessRecords.ReadPlacements).Values.OrderBy(static one => one.Sites, StringComparer.Ordinal);
    }

    public Task<SiteChange> SetAsync(Call call, Placement wanted, bool isDryRun) =>
        ChangeAsync(call, wanted.ToString(), isDryRun, (policy, sites, change) =>
        {
            if (wanted.Problem() is { } problem)
                throw ServerError.Invalid(problem).ToException();
            Plan(call, policy, policy with { Placements = policy.Placements.SetItem(wanted.Sites, wanted) }, sites, change);
            change.Plan.AddRange(Warnings(wanted, policy, sites));
            return [AccessRecords.Put(wanted)];
        });

    public Task<SiteChange> UnsetAsync(Call call, string pattern, bool isDryRun) =>
        ChangeAsync(call, $"unset '{pattern}'", isDryRun, (policy, sites, change) =>
        {
            if (!policy.Placements.ContainsKey(pattern))
                throw ServerError.NotFound(
                    "no site-tables limit is set for exactly this name or pattern; see `regatta limit list site-tables`").ToException();
            AccessPolicy after = policy with { Placements = policy.Placements.Remove(pattern) };
            Plan(call, policy, after, sites, change);
            if (after.LimitOf(Caller.OfSiteName(pattern)) is null)
                change.Plan.Add($"no other site-tables limit matches '{pattern}', so these sites will be allowed to have all tables");
            return [TableCatalogue.Delete(AccessRecords.KeyOfPlacement(pattern))];
        });

    /// <summary>Accepts the keys that a restore has brought back for the matching sites. The plan names every one of these sites.</summary>
    public Task<SiteChange> AdmitAsync(Call call, string pattern, bool isDryRun) =>
        ChangeAsync(call, $"admit '{pattern}'", isDryRun, (policy, _, change) =>
        {
            if (pattern != "*" && !policy.Invitations.Sites.Any(site => Placement.Matches(pattern, site)))
                throw ServerError.NotFound(
                    "no invited site matches that name; if the backup lacks the site, give it a new join token").ToException();
            access.ThrowIfOutlivesCaller(call, expires: null, "the certificate of an admitted site");
            string[] admitted = [.. policy.Invitations.Waiting.Where(site => Placement.Matches(pattern, site))];
            change.Plan.AddRange(admitted.Select(site => $"admit {site}, with {Privileges(policy, Caller.OfSiteName(site))}"));
            change.Plan.Add(admitted.Length == 0
                ? "no such site waits to be admitted"
                : "this accepts the keys in the backup: first forget every site that you revoked after it, even if it has joined again");
            return [.. admitted.SelectMany(policy.Invitations.Admit)];
        });

    private static string Privileges(AccessPolicy policy, Caller site)
    {
        AccessRights granted = policy.Rules.Where(rule => rule.Concerns(site))
            .Aggregate(AccessRights.None, static (all, rule) => all | (rule.Rights & AccessRights.OfSites));
        return (policy.LimitOf(site) is { } limit ? $"the tables {string.Join(',', limit.Tables)}" : "all tables") + " and "
            + (policy.IsOpen ? "all rights" : granted == AccessRights.None ? "no rights" : $"the rights {Access.AccessRule.Text(granted)}");
    }

    private static void ThrowIfLimited(Call call, AccessPolicy after)
    {
        if (after.LimitOf(call) is not null)
            throw ServerError.Precondition(
                "cannot limit which tables a site may store while using that site's certificate: a limited site may not change limits, "
                    + "so you could not undo the change; repeat the command with an administrator's own certificate").ToException();
    }

    private async Task<SiteChange> ChangeAsync(
        Call call, string subject, bool isDryRun, Func<AccessPolicy, SiteReport[], SiteChange, TxnOp[]> plan)
    {
        access.AuthorizeAccessChange(call, isDryRun ? subject + " (dry run)" : subject);
        access.CheckTablesToken(call);
        SiteReport[] sites = [.. (await reports.AllAsync(call.Cancellation)).Sites];
        SiteChange change = new();
        long revision = await rules.ChangeAsync(policy => plan(policy, sites, change = new()) is var all && isDryRun ? [] : all, call);
        change.Revision = (ulong)revision;
        return change;
    }

    private void Plan(Call call, AccessPolicy before, AccessPolicy after, SiteReport[] sites, SiteChange change)
    {
        if (after.LimitOf(placements.Own) is { } own && own != before.LimitOf(placements.Own))
        {
            string name = placements.Own.Groups.FirstOrDefault(placements.Own.Name);
            throw ServerError.Precondition(
                $"the site-tables limit for the sites matching '{own.Sites}' would also apply to the leader site, which needs all tables: "
                    + $"to exempt the leader site, first run `regatta limit set site-tables {name} '*'`")
                .ToException();
        }

        ThrowIfLimited(call, after);
        string[] tables = [.. catalogue.Read().Tables.Select(static table => table.Name).Where(static one => !StagedName.IsCompanion(one))];
        Func<string, Caller> identityOf = placements.Identities();
        foreach (var alike in sites.Select(static site => site.Name)
            .GroupBy(site => (Before: before.LimitOf(identityOf(site)), After: after.LimitOf(identityOf(site)))))
        {
            (string[] had, string[] has) = (Covered(alike.Key.Before), Covered(alike.Key.After));
            if (had.Except(has).ToArray() is [_, ..] lost)
                change.Plan.Add($"{Names([.. alike])} will stop serving and relaying, and erase: {Names(lost)}");
            if (has.Except(had).ToArray() is [_, ..] gained)
                change.Plan.Add($"{Names([.. alike])} will fetch: {Names(gained)}");
        }

        if (change.Plan.Count == 0)
            change.Plan.Add("no known site gains or loses a table");

        string[] Covered(Placement? limit) => limit is null ? tables : [.. tables.Where(limit.Covers)];
    }

    /// <summary>
    /// Checks a new limit on which tables certain sites may store. Returns warnings if its patterns match no site or no table, or if it
    /// cannot be enforced.
    /// </summary>
    private IEnumerable<string> Warnings(Placement wanted, AccessPolicy policy, SiteReport[] sites)
    {
        CatalogueState state = catalogue.Read();
        foreach (string pattern in wanted.Tables.Where(pattern => !state.Tables.Any(table => Placement.Matches(pattern, table.Name))))
            yield return $"'{pattern}' matches no table";
        Func<string, Caller> identityOf = placements.Identities();
        string[] matched = [.. sites.Select(static site => site.Name)
            .Where(site => identityOf(site).Groups.AddRange(identityOf(site).Name, site).Any(one => Placement.Matches(wanted.Sites, one)))];
        if (matched.Length == 0)
            yield return $"'{wanted.Sites}' matches no known site";
        if (matched.Where(site => policy.Grants(identityOf(site), AccessRights.Promote)).ToArray() is [_, ..] standbys)
            yield return $"{Names(standbys)} will keep all tables, because of the right 'promote'";
        if (matched.Where(site => !identityOf(site).HasName(site)).ToArray() is [_, ..] misnamed)
            yield return $"the certificates of {Names(misnamed)} lack the site's name: replace them (`regatta certs create --site`)";
        if (rights.Own is null || policy.IsOpen)
            yield return "without TLS and access rules this saves disk space and traffic, but keeps no table secret";
    }
}
