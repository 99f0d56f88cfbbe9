using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Sites.Reports;
using static Regatta.Protocol.V1Ext.ReleaseVerdict;
using Kind = Regatta.Protocol.V1Ext.Evidence.Types.Kind;

namespace Regatta.Server.Releases.Judging;

/// <summary>Evaluates the reports from one ring's sites, and produces evidence of whether the release in progress is healthy.</summary>
/// <param name="kept">
/// The evidence stored with the release so far. This class updates it in place, recording which applications rejected the release and how
/// many clients read the changed keys.
/// </param>
internal sealed class RingEvidence(Decision decision, RingTarget ring, SiteReport[] sites, KeptEvidence kept, TimeSpan now)
{
    private const uint DefaultMinSites = 90;
    private const uint DefaultMaxLostWatchers = 20;
    private const uint DefaultMinReaders = 1;

    // Assume that an application is in a crash loop only if at least this many new readers disconnect within the bake time. A single one
    // could be a person inspecting a key.
    private const uint ShortestCrashLoop = 2;

    private readonly ReleaseThresholds _limits = decision.Plan.Thresholds ?? new ReleaseThresholds();
    private readonly SiteReport[] _heard = [.. sites.Where(static site => !Diagnosis.IsSilent(site))];

    private bool IsFirst => ring.Name == decision.Rings[0].Name;

    private bool IsLast => ring.Name == decision.Rings[^1].Name;

    private bool HasPassed => ring.Name != decision.Ring || decision.Phase == ReleasePhase.AwaitingApproval;

    private IEnumerable<ExpectedReaders> OwnReaders => kept.Readers.Where(one => one.Ring == ring.Name);

    private uint MinReaders => _limits.HasMinReaders ? _limits.MinReaders : DefaultMinReaders;

    public IEnumerable<DatedEvidence> OfRelease(IReadOnlyList<DatedEvidence> checks, DateTimeOffset clock)
    {
        ILookup<bool, SiteReport> wasSilent = sites.ToLookup(site => WasSilentBefore(site, clock));
        yield return OfSites([.. wasSilent[false]], [.. wasSilent[true].Select(static site => site.Name)]);
        yield return OfApplications(ifRejected: Fail, ifDenied: Unknown);

        KeepReaders();
        TableFeedback current = FeedbackOf(_heard);
        // Wait until every node has reported before judging whether the release made clients disconnect. Clients that seem to be gone might
        // be connected to a node that did not answer.
        yield return current.IsPartial ? Open(Kind.Readers, "waiting for a node that did not answer") : OfReaders(current);
        if (decision.Plan.Checks.Count == 0 && !HasPassed && !IsLast && !current.IsPartial)
            yield return OfProof(current.Proof);
        if (IsFirst && !HasPassed && MinReaders > 0 && !current.IsPartial && KeySpan.Outside(current.ReadRanges, kept.Suspects) is [_, ..])
            yield return Dated(Kind.Proof, Unknown,
                "a change to one of these keys has failed before, and that key's readers have not come back since");

        if (decision.Plan.Checks.Count == 0 || !wasSilent[false].Any())
            yield break;
        DatedEvidence unanswered = Dated(Kind.Check, Unknown, "the checks have not answered yet");
        foreach (DatedEvidence check in checks.Where(one => one.Evidence.Ring == ring.Name).DefaultIfEmpty(unanswered))
            yield return check;
    }

    /// <summary>
    /// Checks the health of a release that was interrupted by a restore or promotion. Considers only whether applications rejected the
    /// release. Disconnected sites, lost clients and failed health checks are ignored, because the interruption itself can cause them.
    /// </summary>
    public IEnumerable<DatedEvidence> OfInterrupted() => [OfApplications(ifRejected: Fail, ifDenied: Unknown)];

    /// <summary>
    /// Returns the health evidence for a rollback. Only rejections count, and only from applications that had accepted the table's content
    /// before the rollback.
    /// </summary>
    public IEnumerable<DatedEvidence> OfRollback() => [OfApplications(ifRejected: HasPassed ? Pass : Unknown, ifDenied: Pass)];

    /// <summary>Whether a site stopped reporting before the release could have affected it.</summary>
    /// <remarks>
    /// The first ring gets the release immediately, so the release could break a site there before its next report. Such a site therefore
    /// qualifies only if it was already known to be silent when the release started. In later rings, it is enough that the site's last
    /// report predates the start.
    /// </remarks>
    private bool WasSilentBefore(SiteReport site, DateTimeOffset clock) => Diagnosis.IsSilent(site) && !HasRelease(site)
        && (kept.SilentSites.Contains(site.Name) || (!IsFirst && site.HasAgeMs
            && clock.ToUnixTimeMilliseconds() - (long)site.AgeMs < decision.Find(decision.Release)!.StartedMs));

    private bool HasRelease(SiteReport site) => RingSites.HasRelease(site, decision.Table, ring);

    private DatedEvidence OfSites(SiteReport[] awaited, string[] skipped)
    {
        string note = Listed("silent before the start", skipped);
        if (awaited.Length == 0)
        {
            return IsLast ? Dated(Kind.Sites, Pass, "there is no site to wait for" + note)
                : skipped.Length > 0 ? Dated(Kind.Sites, Unknown, "the ring needs at least one site" + note)
                : Dated(Kind.Sites, Unknown, "no known site belongs to the ring; compare the plan with `regatta status`");
        }

        string[] missing = [.. awaited.Where(site => Diagnosis.IsSilent(site) || !HasRelease(site))
            .Select(static site => Diagnosis.IsSilent(site) ? $"{site.Name} (silent)" : site.Name)];
        int having = awaited.Length - missing.Length;
        long percent = _limits.HasMinSitesPercent ? _limits.MinSitesPercent : DefaultMinSites;
        return Dated(
            Kind.Sites, having > 0 && having * 100 >= awaited.Length * percent ? Pass : Unknown,
            $"{having} of {awaited.Length} sites have the release{Listed("missing", missing)}{note}");

        static string Listed(string title, string[] names) => names.Length > 0 ? $"; {title}: {ShortText.List(names)}" : "";
    }

    /// <summary>
    /// Returns a verdict based on how many applications have rejected the release. A rejection still counts after the application's site
    /// has stopped reporting.
    /// </summary>
    private DatedEvidence OfApplications(ReleaseVerdict ifRejected, ReleaseVerdict ifDenied)
    {
        IEnumerable<KeptRejection> reported = sites.SelectMany(
            site => OfThisRelease(site).SelectMany(static one => one.Rejections),
            (site, rejection) => new KeptRejection { Ring = ring.Name, Site = site.Name, Rejection = rejection });
        KeptRejection[] known = [.. kept.Rejections.Where(one => one.Ring == ring.Name)];
        KeptRejection[] all =
            [.. known.UnionBy(reported, static one => (one.Site, one.Rejection.Application)).Take(ApplicationTally.MostRejections)];
        kept.Rejections.AddRange(all.Skip(known.Length));

        TableFeedback feedback = FeedbackOf(sites);
        if (feedback.Denied is not null)
            kept.Denied.TryAdd(ring.Name, feedback.Denied);
        string detail = $"{feedback.Accepted} accepted, {all.Length} rejected" + (all is [var first, ..] ? Quote(first.Rejection) : "");
        return all.Length > _limits.MaxRejections ? Dated(Kind.Applications, ifRejected, detail)
            : kept.Denied.TryGetValue(ring.Name, out Rejection? denied) && all.All(one => one.Rejection.Application != denied.Application)
                ? Dated(Kind.Applications, ifDenied,
                    $"{detail}; an application tried to reject, but lacks the right `reject`{Quote(denied)}")
            : Dated(Kind.Applications, Pass, detail);

        static string Quote(Rejection rejection) => $" ({rejection.Application}: {rejection.Reason})";
    }

    /// <summary>
    /// Remembers the highest number of clients seen reading the changed keys, because nodes lose these counts when they restart. Counts are
    /// kept per site. For the last ring, which can contain thousands of sites, only the total is kept.
    /// </summary>
    private void KeepReaders()
    {
        Dictionary<uint, ExpectedReaders> known = OwnReaders.ToDictionary(static one => one.Group);
        foreach (IGrouping<string, SiteReport> site in sites.GroupBy(one => IsLast ? "" : one.Name))
        {
            foreach (ReaderGroup reported in FeedbackOf(site).Groups)
            {
                if (!known.TryGetValue(reported.Id, out ExpectedReaders? group))
                    kept.Readers.Add(known[reported.Id] = group = new ExpectedReaders { Ring = ring.Name, Group = reported.Id });
                uint count = Math.Max(Math.Max(reported.Before, reported.Survived), reported.LeftEarly >= ShortestCrashLoop ? 1u : 0);
                group.Counts[site.Key] = Math.Max(count, group.Counts.GetValueOrDefault(site.Key));
            }
        }
    }

    private DatedEvidence OfReaders(TableFeedback current)
    {
        // If a site has stopped reporting, assume that the readers in its last report are still connected. A separate check, OfSites, holds
        // the release back if too many sites have stopped reporting.
        Dictionary<uint, ReaderGroup> heard = current.Groups.ToDictionary(static one => one.Id);
        Dictionary<uint, ReaderGroup> silent = FeedbackOf(sites.Where(Diagnosis.IsSilent)).Groups.ToDictionary(static one => one.Id);
        (string? lost, string? missing, string? unproven) = (null, null, null);
        foreach (ExpectedReaders group in OwnReaders)
        {
            ReaderGroup live = heard.GetValueOrDefault(group.Group, new());
            ReaderGroup stale = silent.GetValueOrDefault(group.Group, new());
            long expected = group.Counts.Values.Sum(static count => count) - group.Excused;
            long away = expected - live.Present - stale.Present;
            group.Missing = Excess(away, expected) is null ? 0 : (uint)away;
            lost ??= Excess(live.Lost() - group.Excused, expected);
            missing ??= Excess(away, expected);
            unproven ??= Excess(expected + live.Awaited - live.Survived - stale.Present, expected + live.Awaited);
        }

        // Wait for applications that have not answered yet, because any of them could still reject the release.
        if (current.Proof.Unanswered > 0)
            unproven ??= "applications";
        string turnover = heard.Values.Any(static one => one.LeftEarly > Math.Max(one.Before, 1))
            ? "; new readers keep leaving within the bake time: they crash, or reconnect too often"
            : "";
        return lost is not null && !HasPassed ? Dated(Kind.Readers, Fail, $"{lost} were lost{turnover}")
            : missing is not null ? Dated(Kind.Readers, Unknown, $"{missing} are missing{turnover}")
            : unproven is not null && !HasPassed && !IsLast && MinReaders > 0
                ? Open(Kind.Readers, $"waiting for {unproven}{Uncounted(current.Proof)}{turnover}")
            : Dated(Kind.Readers, Pass, $"{heard.Values.Sum(static one => one.Present)} reading changed keys");
    }

    /// <summary>
    /// Checks the share of lost readers (clients that read a key changed by the release) against the release plan's limit. Returns null if
    /// it is within the limit, or else a text such as "3 of 10 readers of a changed key".
    /// </summary>
    private string? Excess(long count, long of) =>
        count * 100 > of * (_limits.HasMaxLostWatchersPercent ? _limits.MaxLostWatchersPercent : DefaultMaxLostWatchers)
            ? $"{count} of {of} readers of a changed key"
            : null;

    private DatedEvidence OfProof(ProofCounts proof)
    {
        string needed = $"{MinReaders} needed{Uncounted(proof)}";
        return MinReaders == 0 ? Dated(Kind.Proof, Pass, "none: the plan waives it with min-readers: 0")
            : proof.Baked >= MinReaders ? Dated(Kind.Proof, Pass, $"readers that have lived with the change: {proof.Baked}, {needed}")
            : proof.Baking >= MinReaders
                ? Open(Kind.Proof, $"readers that have the change, but not yet for the bake time: {proof.Baking}, {needed}")
            : Dated(Kind.Proof, Unknown, $"readers that have the change: {proof.Baking}, {needed}; the plan has no check");
    }

    private static string Uncounted(ProofCounts proof) => (proof.Unanswered > 0 ? $"; {proof.Unanswered} yet to answer" : "")
        + (proof.Unauthorized > 0 ? $"; {proof.Unauthorized} not counted for lack of the right `reject`" : "");

    private IEnumerable<TableFeedback> OfThisRelease(SiteReport site) =>
        site.Feedback.Where(one => one.Served is { } served && served.Table == decision.Table && served.Release == decision.Release);

    private TableFeedback FeedbackOf(IEnumerable<SiteReport> some) => FeedbackSums.Sum([.. some.SelectMany(OfThisRelease)]);

    /// <summary>
    /// Creates the result of a check that is still undecided. The bake timer keeps running, but the release cannot leave the ring yet.
    /// </summary>
    private DatedEvidence Open(Kind kind, string detail) => Dated(kind, Pass, detail) with { Made = Verdicts.Never };

    private DatedEvidence Dated(Kind kind, ReleaseVerdict verdict, string detail) => new(
        new Evidence { Kind = kind, Ring = ring.Name, Verdict = verdict, Detail = detail },
        now - TimeSpan.FromMilliseconds(_heard.Select(static site => (long)site.AgeMs).DefaultIfEmpty().Max()));
}
