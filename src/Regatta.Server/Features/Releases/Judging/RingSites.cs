using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Health.Reports;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>Uses the sites' health reports to find the sites of a ring and the release that each serves. No side effects.</summary>
internal static class RingSites
{
    /// <summary>
    /// Returns the reports of a ring's sites, sorted by site name. If the plan names a site that has never reported, adds an empty report
    /// so that the site counts as unresponsive.
    /// </summary>
    /// <param name="hasTable">Returns whether the named site is allowed to store the table. If not, the site is left out.</param>
    public static SiteReport[] GetReports(ReleasePlan plan, string ring, IReadOnlyList<SiteReport> reports, Func<string, bool> hasTable)
    {
        IEnumerable<SiteReport> missing = plan.Rings.SelectMany(static ringPlan => ringPlan.Sites).Where(static name => !name.EndsWith('*'))
            .Except(reports.Select(static site => site.Name)).Select(static name => new SiteReport { Name = name });
        IEnumerable<SiteReport> sites = reports.Concat(missing).Where(site => plan.RingOf(site.Name).Name == ring && hasTable(site.Name));
        return [.. sites.OrderBy(static site => site.Name, StringComparer.Ordinal)];
    }

    public static RingStatus GetStatus(
        Decision decision, RingTarget ring, IReadOnlyList<SiteReport> reports, Func<string, bool> hasTable) => new()
        {
            Name = ring.Name,
            Release = ring.Release,
            Sites = { GetReports(decision.Plan, ring.Name, reports, hasTable).Select(site => Describe(site, decision, ring)) },
        };

    /// <summary>Every node in the report must be serving the ring's release from the ring table.</summary>
    public static bool HasRelease(SiteReport site, string table, RingTarget ring) =>
        GetServedReleases(site, table) is { Length: > 0 } served
        && served.All(release => release.Release == ring.Release && release.Source == StagedTableNames.RingOf(table, ring.Name));

    private static RingSite Describe(SiteReport site, Decision decision, RingTarget ring)
    {
        ServedRelease[] served = GetServedReleases(site, decision.Table);
        return new RingSite
        {
            Name = site.Name,
            // The site's nodes can be serving different releases. Show the newest, so that an aborted release stays visible until every
            // node has stopped serving it.
            Release = served.Select(static release => release.Release).DefaultIfEmpty().Max(),
            IsCurrent = HasRelease(site, decision.Table, ring)
                && served.All(release => release.Hotfix >= decision.Hotfixes.LatestHotfixId()),
            IsSilent = HealthDiagnosis.IsSilent(site),
        };
    }

    private static ServedRelease[] GetServedReleases(SiteReport site, string table) =>
        [.. site.Feedback.Select(static feedback => feedback.Served).Where(served => served?.Table == table)];
}
