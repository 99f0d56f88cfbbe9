using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using static Regatta.Protocol.V1.Following.Types;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;
using static Regatta.Protocol.V1Ext.HealthResponse.Types;

namespace Regatta.Server.Health;

/// <summary>Derives an overall health verdict from the reports of all sites. Pure functions.</summary>
internal static class HealthDiagnosis
{
    // A site counts as silent after five missed reports.
    public const ulong SilenceTimeoutMs = 10_000;

    public static bool IsSilent(SiteReport site) => !site.HasAgeMs || site.AgeMs > SilenceTimeoutMs;

    /// <param name="local">An up-to-date health report for this site.</param>
    /// <param name="patterns">Name patterns that select which other sites to include. See <see cref="SitePatterns"/>.</param>
    /// <param name="isPartial">True if the list of sites could not be fetched from the leader site.</param>
    /// <param name="uptime">This node's uptime. Missing reports are tolerated in the first seconds after startup.</param>
    public static HealthResponse Evaluate(
        SiteReport local, IReadOnlyList<SiteReport> others, IList<string> patterns, bool isPartial, TimeSpan uptime,
        TimeSpan? sincePromotion)
    {
        HealthResponse health = new() { Sites = { local.Clone() } };
        bool lacksMajority = local.Findings.Any(static finding => finding.Kind == Kind.NoMajority);
        bool isRefused =
            local.Stalest.Any(static table => table is { Name: LeaderSiteTables.CatalogueTableName, Following.State: State.Refused });
        bool isInterrupted = local.Findings.Any(static finding => finding.Kind == Kind.LeaderSiteUnreachable);
        // The reports of other follower sites arrive through the leader site, so they stop when it is unreachable.
        bool lacksLeaderSite = !local.Leads && (isPartial || !others.Any(static site => site.Leads && !IsSilent(site)) || isInterrupted);
        // Detect that no site leads. Sites can end up following each other, without any error, after the leader site was rebuilt or was
        // recovered from a disk that predates its promotion.
        if (!local.Leads && !isInterrupted && !isRefused && !lacksMajority && local.StalenessMs > SilenceTimeoutMs
            && !others.Any(static site => site.Leads))
            health.Sites[0].Findings.Add(
                HealthFindings.Of(Kind.LeaderSiteUnreachable, "no site reports that it leads, and no changes arrive"));
        else if (!local.Leads && !others.Any(static site => site.Leads || !site.HasAgeMs))
            health.Sites[0].Findings.Add(HealthFindings.Of(Kind.Unchecked, "no status report received from the leader site"));

        // Reports travel through relays in both directions, so a silent relay also makes the sites beyond it look silent.
        ILookup<ByteString, SiteReport> silentRelays =
            others.Where(static site => IsSilent(site) && !site.Leads && !site.Id.IsEmpty).ToLookup(static site => site.Id);
        HashSet<ByteString> liveUpstreams =
            [.. others.Where(static site => !IsSilent(site)).Append(local).Select(static site => site.Upstream)];
        foreach (SiteReport site in others.Where(site => SitePatterns.Matches(patterns, site.Name)))
        {
            SiteReport evaluated = site.Clone();
            evaluated.Findings.Clear();
            bool isOnLivePath = site.Leads
                ? !liveUpstreams.Any(silentRelays.Contains)
                : !site.Id.IsEmpty && liveUpstreams.Contains(site.Id);
            string? localProblem = lacksMajority ? "this node reaches no majority of its own site"
                : isRefused ? "this site's upstream refuses it"
                : lacksLeaderSite && !isOnLivePath ? "this site is cut off from the leader site" : null;
            SiteReport? relay = isOnLivePath ? null : silentRelays[site.Upstream].FirstOrDefault();
            evaluated.Findings.AddRange(
                IsSilent(site) ? [ExplainSilence(site, relay, localProblem, uptime, sincePromotion)] : site.Findings);
            if (site.Leads && isInterrupted && !IsSilent(site))
                evaluated.Findings.Add(
                    HealthFindings.Of(Kind.NoReport, "replication from it is interrupted, so its last report may be outdated"));
            health.Sites.Add(evaluated);
        }

        UnreachableStandbys standbys = new(health.Sites);
        SiteReport? leaderSite = others.Prepend(local).FirstOrDefault(static site => site.Leads && !IsSilent(site));
        foreach (SiteReport site in health.Sites)
        {
            if (standbys.ProblemOf(site) is { } problem)
                site.Findings.Add(HealthFindings.Of(Kind.StandbyUnreachable, problem));
            if (leaderSite is not null && !IsSilent(site))
                site.Findings.AddRange(HealthFindings.OrderByUrgency(
                    HealthFindings.Of(Kind.CaMissing, TrustedCaComparison.DescribeMissing(site, leaderSite))));
        }

        if (isPartial && health.Sites.All(static site => site.Findings.All(static finding => finding.Kind == Kind.NotPermitted)))
            health.Sites[0].Findings.Add(HealthFindings.Of(Kind.Unchecked, "the leader site's list of sites has not been received"));
        foreach (SiteReport site in health.Sites)
            site.Verdict = VerdictOf(site.Findings);
        health.Verdict = VerdictOf(health.Sites.SelectMany(static site => site.Findings));
        return health;
    }

    private static Verdict VerdictOf(IEnumerable<HealthFinding> findings) => findings.Min(static finding => (Kind?)finding.Kind) switch
    {
        null => Verdict.Healthy,
        < Kind.Unchecked => Verdict.Unhealthy,
        _ => Verdict.Unknown,
    };

    /// <param name="localProblem">A problem on our side that keeps the site's reports from arriving, or null if there is none.</param>
    private static HealthFinding ExplainSilence(
        SiteReport site, SiteReport? silentRelay, string? localProblem, TimeSpan uptime, TimeSpan? sincePromotion)
    {
        if (!site.HasAgeMs && uptime.TotalMilliseconds <= SilenceTimeoutMs)
            return HealthFindings.Of(Kind.NoReport, "its first report has not arrived yet");
        if (localProblem is not null)
            return HealthFindings.Of(Kind.NoReport, $"its reports cannot reach this node, because {localProblem}");
        if (silentRelay is not null)
            return HealthFindings.Of(Kind.NoReport, $"its upstream {silentRelay.Name} is silent");
        if (!site.Leads && sincePromotion?.TotalMilliseconds <= SilenceTimeoutMs)
            return HealthFindings.Of(Kind.SiteSilent, "the site has not reported since the promotion; that can take a few seconds");
        return HealthFindings.Of(
            Kind.SiteSilent, $"the {(site.Leads ? "leader site" : "site")} is down, cut off, or has lost its majority");
    }
}
