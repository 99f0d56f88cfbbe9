using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using static Regatta.Server.NameList;
using AccessRule = Regatta.Server.Access.AccessRule;

namespace Regatta.Server.Membership.Joining;

// Implements `regatta site forget`, which removes a site that is gone for good. The catalogue keeps an empty list of allowed tables for
// that site. Otherwise the site's certificate could still get access through a rule for one of its groups.
internal sealed partial class SiteAdmin
{
    /// <summary>Removes a site from all lists of sites, and revokes its join tokens and its access to tables.</summary>
    /// <param name="name">The site's name, or its id.</param>
    /// <param name="isForced">Whether to forget the site even if it is unknown or still sends health reports.</param>
    public Task<SiteChange> ForgetAsync(Call call, string name, bool isForced, bool isDryRun) =>
        ChangeAsync(call, $"forget '{name.Abbreviate()}'", isDryRun, (policy, sites, change) =>
        {
            SiteReport[] matches = [.. sites.Where(site => site.Name == name || IdOf(site) == name)];
            ILookup<bool, SiteNodeRecord> byIsForgotten =
                catalogue.AllSiteNodes().ToLookup(node => node.SiteName == name || node.Site.ToString("N") == name);
            Caller[] identities = [Caller.FromSiteName(name), .. byIsForgotten[true].Select(SitePlacements.IdentityOf)];
            SiteNodeRecord[] claimedNodes = [.. byIsForgotten[false].Where(node => identities.Any(relay => relay.Name == node.ClaimedBy))];
            Caller[] others = [placements.LocalIdentity, .. byIsForgotten[false].Except(claimedNodes).Select(SitePlacements.IdentityOf)];
            // Revoke only the rules that name this site or its nodes. Keep the rules for other groups that it belongs to, because sites
            // that we do not know of might rely on them.
            ImmutableArray<AccessRule> revokedRules = [.. policy.Rules.Where(rule => (rule.Rights & AccessRights.OfSites) != 0
                && (rule.Principal == AccessRule.GroupPrefix + name || identities.Any(node => node.Name == rule.Principal))
                && !others.Any(rule.AppliesTo))];
            TxnOp[] tokenRevocations = [.. policy.Invitations.Revoke(name)];
            bool isKnown = matches.Length > 0 || !revokedRules.IsEmpty || tokenRevocations.Length > 0
                || policy.PlacementsBySitePattern.ContainsKey(name);
            if (name.EndsWith('*'))
                throw ServerError.NotFound("cannot forget sites by pattern; give the exact name or id of one site").ToException();
            if (!isKnown && !isForced)
                throw ServerError.NotFound("there is no site of that name; `regatta site list` shows the sites").ToException();
            if (ValidateForget(name, matches, others, isForced) is { } reason)
                throw ServerError.FailedPrecondition($"cannot forget the site (nothing was changed), because {reason}").ToException();

            Placement? limit = policy.PlacementsBySitePattern.GetValueOrDefault(name);
            Placement forgotten =
                new(name, []) { FormerTables = limit is { IsSiteForgotten: true } ? limit.FormerTables : limit?.TablePatterns };
            AccessPolicy after =
                policy with
                {
                    Rules = policy.Rules.RemoveRange(revokedRules),
                    PlacementsBySitePattern = policy.PlacementsBySitePattern.SetItem(name, forgotten),
                };
            if (!revokedRules.IsEmpty)
                rules.ThrowIfLockedOut(after.Rules, call);
            ThrowIfCallerWouldBeRestricted(call, after);
            change.Plan.Add(
                $"site {name} will leave all lists of sites, and get no tables until `regatta limit set site-tables {name} unlimited`");
            if (lease.Witnesses?.AllNames().Contains(name) == true)
                change.Plan.Add("it is a witness, and will no longer vote: replace it with `regatta site witnesses`");
            if (claimedNodes.Length > 0)
                change.Plan.Add(
                    $"{claimedNodes.Length} nodes that it has registered without proof will be unlisted until they register again");
            if (tokenRevocations.Length > 0)
                change.Plan.Add("its join tokens and their certificates will be revoked: only `regatta site invite` lets it return");
            change.Plan.AddRange(revokedRules.Select(static rule => $"this rule will be revoked: {rule}"));
            change.Plan.AddRange(identities.Where(node => after.FindPlacement(node) != forgotten && after.Grants(node, AccessRights.Follow))
                .Select(static node => $"the certificate of {node} lacks that name, and can still connect: see `regatta access list`"));
            return
            [
                AccessRecords.PutOp(forgotten),
                .. tokenRevocations,
                .. revokedRules.Select(static rule => TableCatalogue.Delete(AccessRecords.RuleKey(rule))),
                .. byIsForgotten[true].Concat(claimedNodes)
                    .Select(static node => TableCatalogue.Delete(CatalogueKeys.SiteNodeKey(node.Site, node.NodeId))),
            ];
        });

    private static string IdOf(SiteReport site) => CommandProtoMapper.Id(site.Id).ToString("N");

    private string? ValidateForget(string name, SiteReport[] matches, Caller[] others, bool isForced)
    {
        if (new Placement(name, [AccessRule.AllTables]).Validate() is { } problem)
            return problem;
        if (name == ServerOptions.DefaultClusterName)
            return $"'{name}' is the default name of all unnamed sites: "
                + $"use the id of the site instead ({FormatNames([.. matches.Select(IdOf)])})";
        if (matches.Any(site => CommandProtoMapper.Id(site.Id) == leadership.SiteId))
            return $"'{name}' is the leader site: promote another site first";
        if (placements.LocalIdentity.HasName(name))
            return $"the leader site has '{name}' in its certificate, too, and would lock itself out by forgetting that name";
        if (isForced)
            return null;
        if (others.Any(other => other.HasName(name)))
            return $"another site has '{name}' in its certificate, too: use --force to lock out both";
        if (!matches.All(HealthDiagnosis.IsSilent))
            return $"site '{name}' is still running: stop it first, or use --force if it is compromised";
        if (latestReports.Uptime.TotalMilliseconds < HealthDiagnosis.SilenceTimeoutMs)
            return "this node has just started, and cannot tell yet whether the site is gone: try again in a few seconds";
        return null;
    }
}
