using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health;
using Regatta.Server.Releases.Feedback;
using Regatta.Server.Releases.Steps;
using Kind = Regatta.Protocol.V1Ext.Evidence.Types.Kind;

namespace Regatta.Server.Releases.Judging;

/// <summary>One piece of evidence, with the time up to which it holds.</summary>
/// <param name="Made">Monotonic, and no later than it was made. <see cref="Verdicts.Never"/>: it may still turn out to fail.</param>
internal sealed record DatedEvidence(Evidence Evidence, TimeSpan Made);

/// <summary>A verdict on the release in progress.</summary>
/// <param name="ProvenUntil">All evidence was made at this time or later.</param>
internal sealed record Assessment(ReleaseVerdict Verdict, IReadOnlyList<Evidence> Evidence, TimeSpan ProvenUntil);

/// <summary>Weighs the evidence about a release (decision 0052). Pure.</summary>
internal static class Verdicts
{
    public static readonly TimeSpan Never = TimeSpan.MinValue;

    private const uint DefaultMinSites = 90;
    private const uint DefaultMaxLostWatchers = 20;
    private const int MostNames = 5;

    /// <summary>The rings that have been given the release: usually the current one, and all before it.</summary>
    public static IEnumerable<RingTarget> Reached(Decision decision) => decision.Rings.Where(ring => ring.Release == decision.Release);

    /// <summary>Fails if any ring with the release fails. Otherwise the current ring decides between pass and unknown.</summary>
    /// <param name="reports">With their ages at <paramref name="now"/> or later.</param>
    /// <param name="checks">The latest results of the plan's checks for this release.</param>
    public static Assessment Of(
        Decision decision, IReadOnlyList<SiteReport> reports, IReadOnlyList<DatedEvidence> checks, TimeSpan now,
        Func<string, bool> hasTable)
    {
        DatedEvidence[] all = [.. Reached(decision).SelectMany(ring => OfRing(decision, ring, SitesOf(ring), checks, now))];
        Evidence[] shown =
            [.. all.Select(static one => one.Evidence).Where(one => one.Ring == decision.Ring || one.Verdict == ReleaseVerdict.Fail)];
        ReleaseVerdict verdict = shown.Any(static one => one.Verdict == ReleaseVerdict.Fail) ? ReleaseVerdict.Fail
            : shown.All(static one => one.Verdict == ReleaseVerdict.Pass) ? ReleaseVerdict.Pass
            : ReleaseVerdict.Unknown;
        return new Assessment(verdict, shown, all.Min(static one => one.Made));

        SiteReport[] SitesOf(RingTarget ring) => RingSites.Of(decision.Plan, ring.Name, reports, hasTable);
    }

    private static DatedEvidence[] OfRing(
        Decision decision, RingTarget ring, SiteReport[] sites, IReadOnlyList<DatedEvidence> checks, TimeSpan now)
    {
        if (sites.Length == 0 && ring.Name == decision.Rings[^1].Name)
            return [Dated(Kind.Sites, (ReleaseVerdict.Pass, "the ring has no sites"), now)];

        ReleaseThresholds limits = decision.Plan.Thresholds ?? new ReleaseThresholds();
        SiteReport[] heard = [.. sites.Where(static site => !Diagnosis.IsSilent(site))];
        TimeSpan made = now - TimeSpan.FromMilliseconds(heard.Select(static site => (long)site.AgeMs).DefaultIfEmpty().Max());
        // A rejection stays true when its site falls silent. Counts of watchers do not.
        TableFeedback current = FeedbackOf(heard, decision);
        bool isOpen = current.IsPartial || AreTooManyLost(current.WatchersAtWorst, limits);
        DatedEvidence unanswered = Dated(Kind.Check, (ReleaseVerdict.Unknown, "the checks have not answered yet"), Never);
        return
        [
            Dated(Kind.Sites, OfSites(sites, [.. heard.Where(site => RingSites.HasRelease(site, decision.Table, ring))], limits), made),
            Dated(Kind.Applications, OfApplications(FeedbackOf(sites, decision), limits), made),
            Dated(Kind.Watchers, OfWatchers(current, limits), isOpen ? Never : made),
            .. decision.Plan.Checks.Count == 0 ? [] : ChecksOf(decision, ring, checks).DefaultIfEmpty(unanswered),
        ];

        DatedEvidence Dated(Kind kind, (ReleaseVerdict Verdict, string Detail) found, TimeSpan at) =>
            new(new Evidence { Kind = kind, Ring = ring.Name, Verdict = found.Verdict, Detail = found.Detail }, at);
    }

    /// <summary>A rollback usually starts while checks are failing. It waits for them, because an abort would restore the cause.</summary>
    private static IEnumerable<DatedEvidence> ChecksOf(Decision decision, RingTarget ring, IReadOnlyList<DatedEvidence> checks) => checks
        .Where(one => one.Evidence.Ring == ring.Name)
        .Select(one => one.Evidence.Verdict == ReleaseVerdict.Fail && decision.Find(decision.Release) is { RollbackTo: > 0 }
            ? one with { Evidence = new Evidence(one.Evidence) { Verdict = ReleaseVerdict.Unknown } }
            : one);

    private static TableFeedback FeedbackOf(SiteReport[] sites, Decision decision) => FeedbackSums.Sum(sites
        .SelectMany(static site => site.Feedback)
        .Where(one => one.Served is { } served && served.Table == decision.Table && served.Release == decision.Release));

    private static (ReleaseVerdict, string) OfSites(SiteReport[] sites, SiteReport[] having, ReleaseThresholds limits)
    {
        if (sites.Length == 0)
            return (ReleaseVerdict.Unknown, "no known site belongs to the ring; compare the plan with `regatta status`");
        long percent = limits.HasMinSitesPercent ? limits.MinSitesPercent : DefaultMinSites;
        string[] missing = [.. sites.Except(having).Select(static site => Diagnosis.IsSilent(site) ? $"{site.Name} (silent)" : site.Name)];
        string names = string.Join(", ", missing.Length > MostNames ? missing.Take(MostNames).Append("...") : missing);
        return (
            having.Length > 0 && having.Length * 100 >= sites.Length * percent ? ReleaseVerdict.Pass : ReleaseVerdict.Unknown,
            $"{having.Length} of {sites.Length} sites have the release" + (missing.Length > 0 ? $"; missing: {names}" : ""));
    }

    private static (ReleaseVerdict, string) OfApplications(TableFeedback feedback, ReleaseThresholds limits) => (
        feedback.Rejected > limits.MaxRejections ? ReleaseVerdict.Fail : ReleaseVerdict.Pass,
        $"{feedback.Accepted} accepted, {feedback.Rejected} rejected" + (feedback.Rejected > 0 ? $" ({feedback.Rejection})" : ""));

    private static (ReleaseVerdict, string) OfWatchers(TableFeedback feedback, ReleaseThresholds limits)
    {
        WatcherCounts counts = feedback.Watchers ?? new WatcherCounts();
        string lost = $"{counts.Lost()} of {counts.Before} watchers lost";
        // The missing node may have the watchers that have returned.
        return feedback.IsPartial ? (ReleaseVerdict.Pass, "waiting for a node that did not answer")
            : AreTooManyLost(counts, limits) ? (ReleaseVerdict.Fail, lost)
            : AreTooManyLost(feedback.WatchersAtWorst, limits)
                ? (ReleaseVerdict.Pass, $"{lost}; waiting for {feedback.WatchersAtWorst.Lost() - counts.Lost()} to return")
            : (ReleaseVerdict.Pass, lost);
    }

    private static bool AreTooManyLost(WatcherCounts? counts, ReleaseThresholds limits) => counts is not null && counts.Lost() * 100
        > (long)counts.Before * (limits.HasMaxLostWatchersPercent ? limits.MaxLostWatchersPercent : DefaultMaxLostWatchers);
}
