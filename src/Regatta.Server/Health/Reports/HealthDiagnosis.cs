using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using static Regatta.Protocol.V1.Following.Types;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;
using static Regatta.Protocol.V1Ext.HealthResponse.Types;

namespace Regatta.Server.Health.Reports;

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
        LocalFaults faults = LocalFaults.Of(local);
        SiteReport localSite = local.Clone();
        if (CheckLeaderSiteIsKnown(local, others, faults) is { } noLeaderSite)
            localSite.Findings.Add(noLeaderSite);
        HealthResponse health = new() { Sites = { localSite } };

        // The reports of other follower sites arrive through the leader site, so they stop when it is unreachable.
        bool hearsLeaderSite = !isPartial && !faults.IsInterrupted && others.Any(IsLiveLeaderSite);
        bool lacksLeaderSite = !local.Leads && !hearsLeaderSite;

        // Reports travel through relays in both directions, so a silent relay also makes the sites beyond it look silent.
        ILookup<ByteString, SiteReport> silentRelays =
            others.Where(static site => IsSilent(site) && !site.Leads && !site.Id.IsEmpty).ToLookup(static site => site.Id);
        HashSet<ByteString> liveUpstreams =
            [.. others.Where(static site => !IsSilent(site)).Append(local).Select(static site => site.Upstream)];
        foreach (SiteReport site in others.Where(site => SitePatterns.Matches(patterns, site.Name)))
        {
            SiteReport evaluated = site.Clone();
            if (IsSilent(site))
            {
                bool isOnLivePath = IsOnLivePath(site);
                string? localProblem = faults.Describe(isCutOff: lacksLeaderSite && !isOnLivePath);
                SiteReport? relay = isOnLivePath ? null : silentRelays[site.Upstream].FirstOrDefault();
                evaluated.Findings.Clear();
                evaluated.Findings.Add(ExplainSilence(site, relay, localProblem, uptime, sincePromotion));
            }
            else if (site.Leads && faults.IsInterrupted)
            {
                evaluated.Findings.Add(
                    HealthFindings.Of(Kind.NoReport, "replication from it is interrupted, so its last report may be outdated"));
            }

            health.Sites.Add(evaluated);
        }

        AddComparisonFindings(health.Sites, leaderSite: others.Prepend(local).FirstOrDefault(IsLiveLeaderSite));
        if (isPartial && health.Sites.All(static site => site.Findings.All(static finding => finding.Kind == Kind.NotPermitted)))
            localSite.Findings.Add(HealthFindings.Of(Kind.Unchecked, "the leader site's list of sites has not been received"));

        foreach (SiteReport site in health.Sites)
            site.Verdict = VerdictOf(site.Findings);
        health.Verdict = VerdictOf(health.Sites.SelectMany(static site => site.Findings));
        return health;

        bool IsOnLivePath(SiteReport site)
        {
            if (site.Leads)
                return !liveUpstreams.Any(silentRelays.Contains);
            return !site.Id.IsEmpty && liveUpstreams.Contains(site.Id);
        }
    }

    private static bool IsLiveLeaderSite(SiteReport site) => site.Leads && !IsSilent(site);

    /// <summary>Returns a finding if no site reports that it leads.</summary>
    private static HealthFinding? CheckLeaderSiteIsKnown(SiteReport local, IReadOnlyList<SiteReport> others, LocalFaults faults)
    {
        if (local.Leads || others.Any(static site => site.Leads))
            return null;

        // Sites can end up following each other, without any error, after the leader site was rebuilt or was recovered from a disk that
        // predates its promotion.
        if (!faults.HasAny && local.StalenessMs > SilenceTimeoutMs)
            return HealthFindings.Of(Kind.LeaderSiteUnreachable, "no site reports that it leads, and no changes arrive");

        // A site that has never reported might be the leader site, and gets a finding of its own.
        if (others.Any(static site => !site.HasAgeMs))
            return null;
        return HealthFindings.Of(Kind.Unchecked, "no status report received from the leader site");
    }

    /// <summary>Adds what only a comparison of the sites' reports shows.</summary>
    private static void AddComparisonFindings(IList<SiteReport> sites, SiteReport? leaderSite)
    {
        UnreachableStandbys standbys = new(sites);
        foreach (SiteReport site in sites)
        {
            if (standbys.ProblemOf(site) is { } problem)
                site.Findings.Add(HealthFindings.Of(Kind.StandbyUnreachable, problem));
            if (leaderSite is null || IsSilent(site))
                continue;

            IEnumerable<string> missingCas = TrustedCaComparison.DescribeMissing(site, leaderSite);
            site.Findings.AddRange(HealthFindings.OrderByUrgency(HealthFindings.Of(Kind.CaMissing, missingCas)));
        }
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

    /// <summary>The problems of this site that keep the other sites' reports from arriving.</summary>
    private readonly record struct LocalFaults(bool LacksMajority, bool IsRefused, bool IsInterrupted)
    {
        public bool HasAny => LacksMajority || IsRefused || IsInterrupted;

        public static LocalFaults Of(SiteReport local) => new(
            LacksMajority: local.Findings.Any(static finding => finding.Kind == Kind.NoMajority),
            IsRefused: local.Stalest.Any(
                static table => table is { Name: LeaderSiteTables.CatalogueTableName, Following.State: State.Refused }),
            IsInterrupted: local.Findings.Any(static finding => finding.Kind == Kind.LeaderSiteUnreachable));

        /// <param name="isCutOff">Whether the reports in question have to come through a leader site that this site does not hear.</param>
        public string? Describe(bool isCutOff)
        {
            if (LacksMajority)
                return "this node reaches no majority of its own site";
            if (IsRefused)
                return "this site's upstream refuses it";
            return isCutOff ? "this site is cut off from the leader site" : null;
        }
    }
}
