using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using static Regatta.Server.NameList;

namespace Regatta.Server.Membership.Joining;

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
    WitnessLease lease,
    TableCatalogue catalogue,
    SiteHealthQueries reports,
    HealthReportCache latestReports,
    CallDeadlinePool deadlines)
{
    public async Task<IEnumerable<Placement>> ListPlacementsAsync(Call call)
    {
        access.Authorize(call, RequiredAccess.SiteAdmin);
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        return catalogue.Read(AccessRecords.ReadPlacements).Values.OrderBy(
            static placement => placement.SitePattern, StringComparer.Ordinal);
    }

    public Task<SiteChange> SetPlacementAsync(Call call, Placement placement, bool isDryRun) =>
        ChangeAsync(call, placement.ToString(), isDryRun, (policy, sites, change) =>
        {
            if (placement.Validate() is { } problem)
                throw ServerError.Invalid(problem).ToException();
            AddPlanLines(call, policy, policy with
            {
                PlacementsBySitePattern = policy.PlacementsBySitePattern.SetItem(placement.SitePattern, placement),
            }, sites, change);
            change.Plan.AddRange(GetWarnings(placement, policy, sites));
            return [AccessRecords.PutOp(placement)];
        });

    public Task<SiteChange> UnsetPlacementAsync(Call call, string pattern, bool isDryRun) =>
        ChangeAsync(call, $"unset '{pattern.Abbreviate()}'", isDryRun, (policy, sites, change) =>
        {
            if (!policy.PlacementsBySitePattern.ContainsKey(pattern))
                throw ServerError.NotFound(
                    "no site-tables limit is set for exactly this name or pattern; see `regatta limit list site-tables`").ToException();
            AccessPolicy after = policy with { PlacementsBySitePattern = policy.PlacementsBySitePattern.Remove(pattern) };
            AddPlanLines(call, policy, after, sites, change);
            if (after.FindPlacement(Caller.FromSiteName(pattern)) is null)
                change.Plan.Add($"no other site-tables limit matches '{pattern}', so these sites will be allowed to have all tables");
            return [TableCatalogue.Delete(AccessRecords.PlacementKey(pattern))];
        });

    /// <summary>Accepts the keys that a restore has brought back for the matching sites. The plan names every one of these sites.</summary>
    public Task<SiteChange> AdmitRestoredKeysAsync(Call call, string pattern, bool isDryRun) =>
        ChangeAsync(call, $"admit '{pattern.Abbreviate()}'", isDryRun, (policy, _, change) =>
        {
            if (pattern != "*" && !policy.Invitations.Sites.Any(site => Placement.Matches(pattern, site)))
                throw ServerError.NotFound(
                    "no invited site matches that name; if the backup lacks the site, give it a new join token").ToException();
            access.ThrowIfOutlivesCaller(call, expiresAt: null, "the certificate of an admitted site");
            string[] admitted = [.. policy.Invitations.SitesAwaitingAdmission.Where(site => Placement.Matches(pattern, site))];
            change.Plan.AddRange(admitted.Select(site => $"admit {site}, with {DescribePrivileges(policy, Caller.FromSiteName(site))}"));
            string note = admitted.Length == 0
                ? "no such site waits to be admitted"
                : "this accepts the keys in the backup: first forget every site that you revoked after it, even if it has joined again";
            change.Plan.Add(note);
            return [.. admitted.SelectMany(policy.Invitations.Admit)];
        });

    private static string DescribePrivileges(AccessPolicy policy, Caller site)
    {
        AccessRights granted = policy.Rules.Where(rule => rule.AppliesTo(site))
            .Aggregate(AccessRights.None, static (all, rule) => all | (rule.Rights & AccessRights.OfSites));
        string tables = policy.FindPlacement(site) is { } limit ? $"the tables {string.Join(',', limit.TablePatterns)}" : "all tables";
        if (policy.IsUnrestricted)
            return $"{tables} and all rights";
        if (granted == AccessRights.None)
            return $"{tables} and no rights";
        return $"{tables} and the rights {Access.AccessRule.FormatRights(granted)}";
    }

    private static void ThrowIfCallerWouldBeRestricted(Call call, AccessPolicy after)
    {
        if (after.FindPlacement(call) is not null)
            throw ServerError.FailedPrecondition(
                "cannot limit which tables a site may store while using that site's certificate: a limited site may not change limits, "
                    + "so you could not undo the change; repeat the command with an administrator's own certificate").ToException();
    }

    private async Task<SiteChange> ChangeAsync(
        Call call, string subject, bool isDryRun, Func<AccessPolicy, SiteReport[], SiteChange, TxnOp[]> plan)
    {
        access.AuthorizeAccessChange(call, isDryRun ? subject + " (dry run)" : subject);
        access.CheckTablesToken(call);
        SiteReport[] sites = [.. (await reports.ListAsync(call.Cancellation)).Sites];
        SiteChange change = new();
        long revision = await rules.ChangeAsync(policy => plan(policy, sites, change = new()), call, isDryRun);
        change.Revision = (ulong)revision;
        return change;
    }

    private void AddPlanLines(Call call, AccessPolicy before, AccessPolicy after, SiteReport[] sites, SiteChange change)
    {
        if (after.FindPlacement(placements.LocalIdentity) is { } localLimit && localLimit != before.FindPlacement(placements.LocalIdentity))
        {
            string name = placements.LocalIdentity.Groups.FirstOrDefault(placements.LocalIdentity.Name);
            throw ServerError.FailedPrecondition(
                $"the site-tables limit for the sites matching '{localLimit.SitePattern}' would also apply to the leader site, which needs "
                    + $"all tables: to exempt the leader site, first run `regatta limit set site-tables {name} '*'`")
                .ToException();
        }

        ThrowIfCallerWouldBeRestricted(call, after);
        string[] tables =
            [.. catalogue.Read().Tables.Select(static table => table.Name).Where(static name => !StagedTableNames.IsDraftOrRing(name))];
        Func<string, Caller> identityOf = placements.CreateIdentityLookup();
        foreach (var siteGroup in sites.Select(static site => site.Name)
            .GroupBy(site => (Before: before.FindPlacement(identityOf(site)), After: after.FindPlacement(identityOf(site)))))
        {
            (string[] oldTables, string[] newTables) = (AllowedTables(siteGroup.Key.Before), AllowedTables(siteGroup.Key.After));
            if (oldTables.Except(newTables).ToArray() is [_, ..] lost)
                change.Plan.Add($"{FormatNames([.. siteGroup])} will stop serving and relaying, and erase: {FormatNames(lost)}");
            if (newTables.Except(oldTables).ToArray() is [_, ..] gained)
                change.Plan.Add($"{FormatNames([.. siteGroup])} will fetch: {FormatNames(gained)}");
        }

        if (change.Plan.Count == 0)
            change.Plan.Add("no known site gains or loses a table");

        string[] AllowedTables(Placement? limit) => limit is null ? tables : [.. tables.Where(limit.Covers)];
    }

    /// <summary>
    /// Checks a new limit on which tables certain sites may store. Returns warnings if its patterns match no site or no table, or if it
    /// cannot be enforced.
    /// </summary>
    private IEnumerable<string> GetWarnings(Placement placement, AccessPolicy policy, SiteReport[] sites)
    {
        CatalogueState state = catalogue.Read();
        foreach (string pattern in
            placement.TablePatterns.Where(pattern => !state.Tables.Any(table => Placement.Matches(pattern, table.Name))))
            yield return $"'{pattern}' matches no table";
        Func<string, Caller> identityOf = placements.CreateIdentityLookup();
        string[] matched = [.. sites.Select(static site => site.Name)
            .Where(site =>
                identityOf(site).Groups.AddRange(identityOf(site).Name, site).Any(name => Placement.Matches(placement.SitePattern, name)))];
        if (matched.Length == 0)
            yield return $"'{placement.SitePattern}' matches no known site";
        if (matched.Where(site => policy.Grants(identityOf(site), AccessRights.Promote)).ToArray() is [_, ..] standbys)
            yield return $"{FormatNames(standbys)} will keep all tables, because of the right 'promote'";
        if (matched.Where(site => !identityOf(site).HasName(site)).ToArray() is [_, ..] misnamed)
            yield return $"the certificates of {FormatNames(misnamed)} lack the site's name: replace them (`regatta certs create --site`)";
        if (rights.LocalIdentity is null || policy.IsUnrestricted)
            yield return "without TLS and access rules this saves disk space and traffic, but keeps no table secret";
    }
}
