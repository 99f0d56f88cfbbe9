using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Judging;

/// <param name="ObservedAt">
/// The monotonic time of the observation, or a lower bound for it. <see cref="ReleaseVerdictRules.NotObserved"/> if the result is still
/// pending and could turn out to be a failure.
/// </param>
internal sealed record DatedEvidence(Evidence Evidence, TimeSpan ObservedAt);

/// <param name="OldestEvidenceAt">The time of the oldest observation on which the verdict is based.</param>
/// <param name="EvidenceToStore">The part of the evidence to store in the table's release state.</param>
/// <param name="IsHeld">
/// Whether the release is on hold, because readers of the changed keys have disappeared or because it is a rollback that applications have
/// rejected. See <see cref="Judgement.IsHeld"/>.
/// </param>
internal sealed record ReleaseHealthAssessment(
    ReleaseVerdict Verdict, IReadOnlyList<Evidence> Evidence, TimeSpan OldestEvidenceAt, KeptEvidence EvidenceToStore, bool IsHeld);

/// <summary>
/// Combines the health evidence about a release into a verdict (docs/design/releases.md#judging-a-release). No side effects.
/// </summary>
internal static class ReleaseVerdictRules
{
    public static readonly TimeSpan NotObserved = TimeSpan.MinValue;

    /// <summary>The rings that have been given the release: usually the current one, and all before it.</summary>
    public static IEnumerable<RingTarget> ReachedRings(Decision decision) => decision.Rings.Where(ring => ring.Release == decision.Release);

    /// <summary>
    /// Computes a release's verdict: Fail if any ring that has the release fails, Pass if all pass, otherwise Unknown. A rollback never
    /// fails.
    /// </summary>
    /// <param name="reports">
    /// The sites' reports. Measure their ages at <paramref name="now"/> or later, or the reports will seem newer than they are.
    /// </param>
    /// <param name="checks">The latest results of the plan's checks for this release.</param>
    /// <param name="wallClock">The wall-clock time that corresponds to the monotonic time <paramref name="now"/>.</param>
    public static ReleaseHealthAssessment Assess(
        Decision decision, IReadOnlyList<SiteReport> reports, IReadOnlyList<DatedEvidence> checks, TimeSpan now, DateTimeOffset wallClock,
        Func<string, bool> hasTable)
    {
        KeptEvidence stored = decision.CloneEvidence();
        bool isRollback = decision.IsRollingBack();
        DatedEvidence[] observations = [.. ReachedRings(decision)
            .Select(ring =>
                new RingHealthEvaluator(decision, ring, RingSites.GetReports(decision.Plan, ring.Name, reports, hasTable), stored, now))
            .SelectMany(EvaluateRing)];
        Evidence[] evidence = [.. observations
            .Select(static item => new Evidence(item.Evidence) { IsPending = item.ObservedAt == NotObserved })
            .Where(item => item.Ring == decision.Ring || item.Verdict != ReleaseVerdict.Pass || item.IsPending)];

        // In the last ring, let a rollback pass even if applications reject it. Holding it back would only protect later rings, and there
        // are none.
        if (isRollback && decision.IsInLastRing())
            return new ReleaseHealthAssessment(ReleaseVerdict.Pass, evidence, now, stored, IsHeld: false);
        ReleaseVerdict verdict = CombineVerdicts(evidence);
        bool isHeld = verdict == ReleaseVerdict.Unknown && (isRollback || stored.Readers.Any(static group => group.Missing > 0));
        return new ReleaseHealthAssessment(verdict, evidence, observations.Min(static item => item.ObservedAt), stored, isHeld);

        IEnumerable<DatedEvidence> EvaluateRing(RingHealthEvaluator ring)
        {
            if (isRollback)
                return ring.EvaluateRollback();
            if (decision.Phase == ReleasePhase.Interrupted)
                return ring.EvaluateInterruptedRelease();
            return ring.EvaluateRelease(checks, wallClock);
        }
    }

    private static ReleaseVerdict CombineVerdicts(Evidence[] evidence)
    {
        if (evidence.Any(static item => item.Verdict == ReleaseVerdict.Fail))
            return ReleaseVerdict.Fail;
        return evidence.All(static item => item.Verdict == ReleaseVerdict.Pass) ? ReleaseVerdict.Pass : ReleaseVerdict.Unknown;
    }
}
