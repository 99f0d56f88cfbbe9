using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Readers;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Health.Reports;
using static Regatta.Protocol.V1Ext.ReleaseVerdict;
using Kind = Regatta.Protocol.V1Ext.Evidence.Types.Kind;

namespace Regatta.Server.Features.Releases.Judging;

/// <param name="stored">The evidence stored with the release so far. This class updates it in place.</param>
internal sealed class RingHealthEvaluator(Decision decision, RingTarget ring, SiteReport[] sites, KeptEvidence stored, TimeSpan now)
{
    private const uint DefaultMinSitesPercent = 90;
    private const uint DefaultMaxLostReadersPercent = 20;
    private const uint DefaultMinReaders = 1;

    // Assume that an application is in a crash loop only if at least this many new readers disconnect within the bake time. A single one
    // could be a person inspecting a key.
    private const uint MinCrashLoopExits = 2;

    private readonly ReleaseThresholds _thresholds = decision.Plan.Thresholds ?? new ReleaseThresholds();
    private readonly SiteReport[] _reportingSites = [.. sites.Where(static site => !HealthDiagnosis.IsSilent(site))];

    private bool IsFirstRing => ring.Name == decision.Rings[0].Name;

    private bool IsLastRing => ring.Name == decision.Rings[^1].Name;

    private bool HasReleasePassedRing => ring.Name != decision.Ring || decision.Phase == ReleasePhase.AwaitingApproval;

    private IEnumerable<ExpectedReaders> ExpectedRingReaders => stored.Readers.Where(readers => readers.Ring == ring.Name);

    private uint MinReaders => _thresholds.HasMinReaders ? _thresholds.MinReaders : DefaultMinReaders;

    public IEnumerable<DatedEvidence> EvaluateRelease(IReadOnlyList<DatedEvidence> checks, DateTimeOffset wallClock)
    {
        ILookup<bool, SiteReport> wasSilent = sites.ToLookup(site => WasSilentBefore(site, wallClock));
        yield return EvaluateSites([.. wasSilent[false]], [.. wasSilent[true].Select(static site => site.Name)]);
        yield return EvaluateRejections(ifRejected: Fail, ifDenied: Unknown);

        RecordReaderCounts();
        TableFeedback current = SumFeedback(_reportingSites);
        // Wait until every node has reported before judging whether the release made clients disconnect. Clients that seem to be gone might
        // be connected to a node that did not answer.
        yield return current.IsPartial ? PendingEvidence(Kind.Readers, "waiting for a node that did not answer") : EvaluateReaders(current);
        bool canJudgeProof = !HasReleasePassedRing && !current.IsPartial;
        if (canJudgeProof && decision.Plan.Checks.Count == 0 && !IsLastRing)
            yield return EvaluateMinReaders(current.Proof);
        bool needsSuspectsRead = canJudgeProof && IsFirstRing && MinReaders > 0;
        if (needsSuspectsRead && KeySpan.KeysOutside(current.ReadRanges, stored.Suspects) is [_, ..])
            yield return NewEvidence(Kind.Proof, Unknown,
                "a change to one of these keys has failed before, and that key's readers have not come back since");

        if (decision.Plan.Checks.Count == 0 || !wasSilent[false].Any())
            yield break;
        DatedEvidence unanswered = NewEvidence(Kind.Check, Unknown, "the checks have not answered yet");
        foreach (DatedEvidence check in checks.Where(result => result.Evidence.Ring == ring.Name).DefaultIfEmpty(unanswered))
            yield return check;
    }

    /// <summary>
    /// Checks the health of a release that was interrupted by a restore or promotion. Considers only whether applications rejected the
    /// release. Disconnected sites, lost clients and failed health checks are ignored, because the interruption itself can cause them.
    /// </summary>
    public IEnumerable<DatedEvidence> EvaluateInterruptedRelease() => [EvaluateRejections(ifRejected: Fail, ifDenied: Unknown)];

    /// <summary>Only rejections count, and only from applications that had accepted the table's content before the rollback.</summary>
    public IEnumerable<DatedEvidence> EvaluateRollback() =>
        [EvaluateRejections(ifRejected: HasReleasePassedRing ? Pass : Unknown, ifDenied: Pass)];

    /// <summary>Whether a site stopped reporting before the release could have affected it.</summary>
    /// <remarks>
    /// The first ring gets the release immediately, so the release could break a site there before its next report. Such a site therefore
    /// qualifies only if it was already known to be silent when the release started. In later rings, it is enough that the site's last
    /// report predates the start.
    /// </remarks>
    private bool WasSilentBefore(SiteReport site, DateTimeOffset wallClock)
    {
        if (!HealthDiagnosis.IsSilent(site) || HasRelease(site))
            return false;
        if (stored.SilentSites.Contains(site.Name))
            return true;
        if (IsFirstRing || !site.HasAgeMs)
            return false;
        long reportedMs = wallClock.ToUnixTimeMilliseconds() - (long)site.AgeMs;
        return reportedMs < decision.FindRelease(decision.Release)!.StartedMs;
    }

    private bool HasRelease(SiteReport site) => RingSites.HasRelease(site, decision.Table, ring);

    private DatedEvidence EvaluateSites(SiteReport[] expected, string[] skipped)
    {
        string note = FormatList("silent before the start", skipped);
        if (expected.Length == 0)
        {
            if (IsLastRing)
                return NewEvidence(Kind.Sites, Pass, "there is no site to wait for" + note);
            if (skipped.Length > 0)
                return NewEvidence(Kind.Sites, Unknown, "the ring needs at least one site" + note);
            return NewEvidence(Kind.Sites, Unknown, "no known site belongs to the ring; compare the plan with `regatta status`");
        }

        string[] missing = [.. expected.Where(site => HealthDiagnosis.IsSilent(site) || !HasRelease(site))
            .Select(static site => HealthDiagnosis.IsSilent(site) ? $"{site.Name} (silent)" : site.Name)];
        int currentCount = expected.Length - missing.Length;
        long percent = _thresholds.HasMinSitesPercent ? _thresholds.MinSitesPercent : DefaultMinSitesPercent;
        return NewEvidence(
            Kind.Sites, currentCount > 0 && currentCount * 100 >= expected.Length * percent ? Pass : Unknown,
            $"{currentCount} of {expected.Length} sites have the release{FormatList("missing", missing)}{note}");

        static string FormatList(string title, string[] names) => names.Length > 0 ? $"; {title}: {NameList.FormatBriefly(names)}" : "";
    }

    /// <summary>A rejection still counts after the application's site has stopped reporting.</summary>
    private DatedEvidence EvaluateRejections(ReleaseVerdict ifRejected, ReleaseVerdict ifDenied)
    {
        IEnumerable<KeptRejection> reported = sites.SelectMany(
            site => ReleaseFeedback(site).SelectMany(static report => report.Rejections),
            (site, rejection) => new KeptRejection { Ring = ring.Name, Site = site.Name, Rejection = rejection });
        KeptRejection[] recorded = [.. stored.Rejections.Where(entry => entry.Ring == ring.Name)];
        KeptRejection[] rejections =
            [.. recorded.UnionBy(reported, static entry => (entry.Site, entry.Rejection.Application))
                .Take(ReleaseAckTracker.MaxRejections)];
        stored.Rejections.AddRange(rejections.Skip(recorded.Length));

        TableFeedback feedback = SumFeedback(sites);
        if (feedback.Denied is not null)
            stored.Denied.TryAdd(ring.Name, feedback.Denied);
        string detail =
            $"{feedback.Accepted} accepted, {rejections.Length} rejected" + (rejections is [var first, ..] ? Quote(first.Rejection) : "");
        if (rejections.Length > _thresholds.MaxRejections)
            return NewEvidence(Kind.Applications, ifRejected, detail);
        if (stored.Denied.TryGetValue(ring.Name, out Rejection? denied)
            && rejections.All(entry => entry.Rejection.Application != denied.Application))
        {
            return NewEvidence(Kind.Applications, ifDenied,
                $"{detail}; an application tried to reject, but lacks the right `reject`{Quote(denied)}");
        }

        return NewEvidence(Kind.Applications, Pass, detail);

        static string Quote(Rejection rejection) => $" ({rejection.Application}: {rejection.Reason})";
    }

    /// <summary>
    /// Remembers the highest number of clients seen reading the changed keys, because nodes lose these counts when they restart. Counts are
    /// kept per site. For the last ring, which can contain thousands of sites, only the total is kept.
    /// </summary>
    private void RecordReaderCounts()
    {
        Dictionary<uint, ExpectedReaders> groupsById = ExpectedRingReaders.ToDictionary(static readers => readers.Group);
        foreach (IGrouping<string, SiteReport> site in sites.GroupBy(report => IsLastRing ? "" : report.Name))
        {
            foreach (ReaderGroup reported in SumFeedback(site).Groups)
            {
                if (!groupsById.TryGetValue(reported.Id, out ExpectedReaders? group))
                    stored.Readers.Add(groupsById[reported.Id] = group = new ExpectedReaders { Ring = ring.Name, Group = reported.Id });
                uint count = Math.Max(Math.Max(reported.Before, reported.Survived), reported.LeftEarly >= MinCrashLoopExits ? 1u : 0);
                group.Counts[site.Key] = Math.Max(count, group.Counts.GetValueOrDefault(site.Key));
            }
        }
    }

    private DatedEvidence EvaluateReaders(TableFeedback current)
    {
        // If a site has stopped reporting, assume that the readers in its last report are still connected. A separate check, EvaluateSites,
        // holds the release back if too many sites have stopped reporting.
        Dictionary<uint, ReaderGroup> reporting = current.Groups.ToDictionary(static readers => readers.Id);
        Dictionary<uint, ReaderGroup> silent =
            SumFeedback(sites.Where(HealthDiagnosis.IsSilent)).Groups.ToDictionary(static readers => readers.Id);
        (string? lost, string? missing, string? unproven) = (null, null, null);
        foreach (ExpectedReaders group in ExpectedRingReaders)
        {
            ReaderGroup live = reporting.GetValueOrDefault(group.Group, new());
            ReaderGroup stale = silent.GetValueOrDefault(group.Group, new());
            long expected = group.Counts.Values.Sum(static count => count) - group.Excused;
            long missingCount = expected - live.Present - stale.Present;
            group.Missing = DescribeExcessReaderLoss(missingCount, expected) is null ? 0 : (uint)missingCount;
            lost ??= DescribeExcessReaderLoss(live.LostWatcherCount() - group.Excused, expected);
            missing ??= DescribeExcessReaderLoss(missingCount, expected);
            unproven ??= DescribeExcessReaderLoss(expected + live.Awaited - live.Survived - stale.Present, expected + live.Awaited);
        }

        // Wait for applications that have not answered yet, because any of them could still reject the release.
        if (current.Proof.Unanswered > 0)
            unproven ??= "applications";
        bool hasTurnover = reporting.Values.Any(static readers => readers.LeftEarly > Math.Max(readers.Before, 1));
        string turnover = hasTurnover ? "; new readers keep leaving within the bake time: they crash, or reconnect too often" : "";
        if (lost is not null && !HasReleasePassedRing)
            return NewEvidence(Kind.Readers, Fail, $"{lost} were lost{turnover}");
        if (missing is not null)
            return NewEvidence(Kind.Readers, Unknown, $"{missing} are missing{turnover}");
        if (unproven is not null && !HasReleasePassedRing && !IsLastRing && MinReaders > 0)
            return PendingEvidence(Kind.Readers, $"waiting for {unproven}{DescribeUncounted(current.Proof)}{turnover}");
        return NewEvidence(Kind.Readers, Pass, $"{reporting.Values.Sum(static readers => readers.Present)} reading changed keys");
    }

    /// <summary>Null if the share of lost readers is within the plan's limit.</summary>
    private string? DescribeExcessReaderLoss(long count, long total)
    {
        long maxPercent = _thresholds.HasMaxLostWatchersPercent ? _thresholds.MaxLostWatchersPercent : DefaultMaxLostReadersPercent;
        return count * 100 > total * maxPercent ? $"{count} of {total} readers of a changed key" : null;
    }

    private DatedEvidence EvaluateMinReaders(ProofCounts proof)
    {
        string needed = $"{MinReaders} needed{DescribeUncounted(proof)}";
        if (MinReaders == 0)
            return NewEvidence(Kind.Proof, Pass, "none: the plan waives it with min-readers: 0");
        if (proof.Baked >= MinReaders)
            return NewEvidence(Kind.Proof, Pass, $"readers that have lived with the change: {proof.Baked}, {needed}");
        if (proof.Baking >= MinReaders)
            return PendingEvidence(Kind.Proof, $"readers that have the change, but not yet for the bake time: {proof.Baking}, {needed}");
        return NewEvidence(Kind.Proof, Unknown, $"readers that have the change: {proof.Baking}, {needed}; the plan has no check");
    }

    private static string DescribeUncounted(ProofCounts proof) => (proof.Unanswered > 0 ? $"; {proof.Unanswered} yet to answer" : "")
        + (proof.Unauthorized > 0 ? $"; {proof.Unauthorized} not counted for lack of the right `reject`" : "");

    private IEnumerable<TableFeedback> ReleaseFeedback(SiteReport site) =>
        site.Feedback.Where(report => report.Served is { } served && served.Table == decision.Table && served.Release == decision.Release);

    private TableFeedback SumFeedback(IEnumerable<SiteReport> reports) =>
        ReleaseFeedbackMerger.Sum([.. reports.SelectMany(ReleaseFeedback)]);

    /// <summary>The bake timer keeps running, but the release cannot leave the ring yet.</summary>
    private DatedEvidence PendingEvidence(Kind kind, string detail) =>
        NewEvidence(kind, Pass, detail) with { ObservedAt = ReleaseVerdictRules.NotObserved };

    private DatedEvidence NewEvidence(Kind kind, ReleaseVerdict verdict, string detail) => new(
        new Evidence { Kind = kind, Ring = ring.Name, Verdict = verdict, Detail = detail },
        now - TimeSpan.FromMilliseconds(_reportingSites.Select(static site => (long)site.AgeMs).DefaultIfEmpty().Max()));
}
